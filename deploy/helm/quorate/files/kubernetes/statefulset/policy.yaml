# While a run holds a set, only quorate scales it and changes how its pods are started: with its own template back, pods
# without data could form a second cluster. Images and resources may be changed. Needs Kubernetes 1.30.
#
# The policy does not prevent deleting and recreating the StatefulSet. The last binding names the StatefulSet.
# `by-another-hand` must name quorate's own user, or a run's later changes are refused. To continue manually, first save
# and remove the annotation quorate.dev/held.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: quorate-statefulset}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE]}]
  matchConditions:
    - name: held
      expression: "has(oldObject.metadata.annotations) && 'quorate.dev/held' in oldObject.metadata.annotations"
    - name: by-another-hand
      expression: "request.userInfo.username != 'system:serviceaccount:quorate:quorate'"
  validations:
    - expression: >-
        object.spec.template.spec.containers.map(c, [c.?command.orValue([]), c.?args.orValue([]), c.?env.orValue([])])
        == oldObject.spec.template.spec.containers.map(c, [c.?command.orValue([]), c.?args.orValue([]), c.?env.orValue([])])
        && object.spec.replicas == oldObject.spec.replicas
        && object.spec.?ordinals.?start.orValue(0) == oldObject.spec.?ordinals.?start.orValue(0)
        && (object.spec.updateStrategy == oldObject.spec.updateStrategy || object.spec.updateStrategy.type == 'OnDelete')
      message: >-
        quorate holds this set for a repair of etcd: scale it, or change its command or variables, afterwards. `quorate runs`
        says how far that is; one that was given up is ended by `quorate run etcd-grow-statefulset`.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: quorate-statefulset}
spec:
  policyName: quorate-statefulset
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: etcd}}}
---
# A request to scale shows no annotations, so the set is looked up.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: quorate-statefulset-scale}
spec:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [statefulsets/scale], operations: [UPDATE]}]
  validations:
    - expression: >-
        request.name != params.metadata.name
        || !has(params.metadata.annotations) || !('quorate.dev/held' in params.metadata.annotations)
      message: "quorate holds this set for a repair of etcd: scale it afterwards. `quorate runs` says how far that is."
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: quorate-statefulset-scale}
spec:
  policyName: quorate-statefulset-scale
  validationActions: [Deny]
  paramRef: {name: etcd, parameterNotFoundAction: Allow}
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: etcd}}}
