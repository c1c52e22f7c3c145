# While a run holds a set, nobody else changes its spec: with its own template back, pods without data could form a second
# cluster. A run changes the annotation with every change of its own. Needs Kubernetes 1.30.
#
# `kubectl scale` is not seen here, and harms nothing: the pods that it brings up do not start without data.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: quorate-statefulset}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE]}]
  matchConditions:
    - name: held
      expression: >-
        has(oldObject.metadata.annotations) && 'quorate.dev/held' in oldObject.metadata.annotations
        && has(object.metadata.annotations) && 'quorate.dev/held' in object.metadata.annotations
  validations:
    - expression: >-
        object.spec == oldObject.spec
        || object.metadata.annotations['quorate.dev/held'] != oldObject.metadata.annotations['quorate.dev/held']
      message: >-
        quorate holds this set for a repair of etcd, and `quorate runs` says how far that is. Change it afterwards. If the run
        was given up, `quorate doctor` says what to do; to go on by hand, remove the annotation quorate.dev/held first.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: quorate-statefulset}
spec:
  policyName: quorate-statefulset
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: etcd}}}
