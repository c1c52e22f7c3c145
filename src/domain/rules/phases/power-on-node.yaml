title: Switch the machine on
after: [fence-node]
switches: [leave_off]
steps:
    - name: power_on
      when: '!(has(params.leave_off) && params.leave_off)'
      power.on: {host: "${hosts.of_node(params.node)}"}
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}

    # A kubelet first reports Ready before it has checked anything, so wait for two lease renewals.
    - name: ready
      when: 'has(steps.power_on.output)'
      wait:
        until: 'nodes[params.node].ready && nodes[params.node].renewed_twice_since > steps.power_on.output.at'
        for: 10s
        timeout: 20m
        poll: 5s
        message: >-
          ${params.node} was switched on but did not become ready. Its pods have moved, and it stays cordoned. Check its
          console, or replace it.
    - name: uncordon
      when: 'has(steps.power_on.output)'
      kubernetes.uncordon: {node: "${params.node}"}
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
