title: Report the size of each database
steps:
    - name: sizes
      foreach:
        in: 'etcd.following.filter(m, has(etcd.members[m].used_bytes))'
        as: m
        do:
          - name: size
            record:
              note: >-
                The database of ${m} takes ${format_bytes(etcd.members[m].size_bytes)}, of which
                ${format_bytes(etcd.members[m].used_bytes)} are in use.
