    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      let:
        has_file: 'has(params.file) && params.file != ""'
      when: '!run.rolls_back'
      require: quorum-still-lost
    - name: can_stop
      when: 'run.rolls_back'
      require: planned-stop
    - name: one_source
      when: 'has_file'
      expect: {that: 'params.backup == ""', message: "Set either `backup` or `file`, not both."}
