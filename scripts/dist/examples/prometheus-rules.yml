# Alerts on the metrics of `cluster-stat --metrics'. Every host reports the whole cluster, so the rules leave out `instance'.
groups:
  - name: fivenines
    rules:
      - alert: ClusterNotQuorate
        expr: fivenines_up == 0 or fivenines_quorate == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: '{{ $labels.instance }} is in no majority, or cluster-join does not run there'}
      - alert: ClusterDataInDanger
        expr: fivenines_dangers > 0
        labels: {severity: critical}
        annotations: {summary: 'Run cluster-stat on {{ $labels.instance }}'}
      - alert: DomainDown
        expr: max without (instance) (fivenines_domain_wanted) == 1 unless max without (instance) (fivenines_domain_up) == 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: 'Run xen-domctl explain {{ $labels.domain }}'}
      - alert: ClusterCritical
        expr: max without (instance) (fivenines_check) == 2
        for: 2m
        labels: {severity: critical}
        annotations: {summary: 'Run cluster-stat --check'}
      # No host reports, a member has stopped doing so, or its file is no longer written.
      - alert: ClusterMetricsMissing
        expr: >
          absent_over_time(fivenines_up[3m])
          or (count_over_time(fivenines_node_self[30d]) unless on (node) count_over_time(fivenines_node_self[3m]))
          and on (node) min_over_time(fivenines_node_member[3m]) == 1
          or time() - fivenines_time_seconds > 180
        labels: {severity: critical}
        annotations: {summary: 'cluster-stat --metrics has stopped {{ $labels.instance }}'}
      - alert: DomainCrashed
        expr: max without (instance, why) (delta(fivenines_domain_away_seconds{why="crash"}[10m])) > 0
        labels: {severity: warning}
        annotations: {summary: 'Run xen-domctl history {{ $labels.domain }}'}
      - alert: HostAway
        expr: max without (instance) (fivenines_node_member) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: '{{ $labels.node }} is not in the cluster'}
      - alert: MirrorDegraded
        expr: max without (instance) (fivenines_copy_current) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: '{{ $labels.domain }} has a stale copy, {{ $labels.volume }}'}
      # Free space, a forgotten maintenance, a failover that would not work, and all else that cluster-stat --check knows.
      - alert: ClusterNeedsAttention
        expr: max without (instance) (fivenines_check) > 0
        for: 2h
        labels: {severity: warning}
        annotations: {summary: 'Run cluster-stat --check'}
