# yaml-language-server: $schema=../schemas/playbook.schema.json
# A stateful set that is held grows by one pod, which joins as a learner. Called by the playbooks that hold it.
#
# The template is shared, so it tells a pod to join only for as long as that takes. The pod is replaced by one of the
# set's own template while it is still a learner: then nothing is left for the set to roll out, at the cost of a quorum.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-join-pod
  description: Add the next pod of a stateful set as a learner on an empty directory, and promote it.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true}
    source: {type: member, required: true}
    peers: {type: string, default: ""}
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: outside
      expect: {that: 'etcd.verdict != "unknown"', message: "${params.member} was not added: ${etcd.reason}."}
    - name: no_voter
      expect: {that: '!(params.member in etcd.voters)', message: "${params.member} was not added: it is a voter already."}
    - name: own                 # refused unless this run holds the set
      statefulset.reset_args: {}
    - name: add
      etcd.member_add_learner: {member: "${params.member}", peers: "${params.peers}"}
      retry: {attempts: 40, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout, conflict]}
      finally:
        - etcd.member_remove: {id: "${has(self.output) ? self.output.id : etcd.members[params.member].id}"}
          when: 'etcd.members[params.member].learner'
    - name: args
      statefulset.set_args: {initial_cluster: "${steps.add.output.initial_cluster}"}
      finally: [{statefulset.reset_args: {}}]
    - name: start_learner
      statefulset.start: {member: "${params.member}"}
      finally:
        - statefulset.stop: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
          timeout: 2m           # without a quorum that stays unknown, and a person is wanted
        - statefulset.open: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
        - etcd.data_out: {member: "${params.member}", to: failed}     # the next try has another id
          when: '!(params.member in etcd.voters)'
    - name: caught_up
      wait:
        until: >-
          etcd.members[params.member].revision + params.max_lag >= etcd.members[params.source].revision
          || (has(etcd.members[params.source].alive) && !etcd.members[params.source].alive)
        timeout: 15m
        poll: 500ms
    - name: joins_no_more
      statefulset.reset_args: {}
    - name: own_pod
      statefulset.renew: {member: "${params.member}"}
    - name: serves_again        # etcd would promote one that is down, too
      wait:
        until: >-
          (etcd.members[params.member].serving && etcd.members[params.member].alive)
          || (has(etcd.members[params.source].alive) && !etcd.members[params.source].alive)
        timeout: 5m
        poll: 500ms
    # An ordered set makes no pod behind one that is not ready, and the learner is not ready without its source: where
    # that one's pod was deleted, it is the learner that keeps the cluster down.
    - name: stays_down
      when: 'has(etcd.members[params.source].alive) && !etcd.members[params.source].alive'
      wait:
        until: >-
          (etcd.members[params.member].serving
            && etcd.members[params.member].revision + params.max_lag >= etcd.members[params.source].revision)
          || (has(etcd.members[params.source].alive) && !etcd.members[params.source].alive)
        for: 30s
        timeout: 15m
        poll: 1s
    - name: make_way            # what it has got is put aside on the way out; without a quorum only here it is known not to vote
      when: '(has(etcd.members[params.source].alive) && !etcd.members[params.source].alive) && !(has(etcd.voters) && params.member in etcd.voters)'
      statefulset.open: {member: "${params.member}"}
      finally: [{statefulset.stop: {member: "${params.member}"}}]
    - name: source_lives
      expect:
        that: '!has(steps.make_way.output)'
        message: "${params.source}, from which ${params.member} gets its data, has been down for half a minute. ${params.member} is stopped, so that the set can make that pod again"
    - name: one_cluster
      expect: {that: 'etcd.verdict != "unknown"', message: "${params.member} was not promoted: ${etcd.reason}."}
    - name: promote
      etcd.member_promote: {id: "${steps.add.output.id}"}
      retry: {attempts: 60, delay: 500ms, on: [not_in_sync, timeout, unavailable]}
    - name: settled
      wait:
        until: 'params.member in etcd.voters && etcd.members[params.member].alive'
        timeout: 60s
        poll: 500ms
