# For promtool test rules, see tests/xen/notify.sh: node2 dies after five minutes, and web is stuck on it.
rule_files: [../../scripts/dist/examples/prometheus-rules.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="node1"}', values: 1x200}
      - {series: 'fivenines_quorate{instance="node1"}', values: 1x200}
      - {series: 'fivenines_quorate{instance="node3"}', values: 1x4 0x3 1x190}
      - {series: 'fivenines_dangers{instance="node1"}', values: 0x198 1}
      - {series: 'fivenines_check{instance="node1"}', values: 0x4 1x195}
      - {series: 'fivenines_node_member{instance="node1",node="node2"}', values: 1x4 0x195}
      - {series: 'fivenines_node_member{instance="node3",node="node2"}', values: 1x4 0x195}
      - {series: 'fivenines_node_member{instance="node1",node="node3"}', values: 1x200}
      - {series: 'fivenines_domain_wanted{instance="node1",domain="web"}', values: 1x200}
      - {series: 'fivenines_domain_up{instance="node1",domain="web"}', values: 1x4 0x9 1x185}
      - {series: 'fivenines_domain_wanted{instance="node1",domain="stopped"}', values: 0x200}
      - {series: 'fivenines_domain_up{instance="node1",domain="stopped"}', values: 0x200}
      - {series: 'fivenines_copy_current{instance="node1",domain="web",volume="vg/web1"}', values: 1x4 0x195}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 4m, exp_samples: []}
      - expr: count by (alertname, domain) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="ClusterNotQuorate"}', value: 1}
          - {labels: '{alertname="DomainDown",domain="web"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 199m
        exp_samples:
          - {labels: '{alertname="ClusterDataInDanger"}', value: 1}
          - {labels: '{alertname="ClusterNeedsAttention"}', value: 1}
          - {labels: '{alertname="HostAway"}', value: 1}
          - {labels: '{alertname="MirrorDegraded"}', value: 1}
  # The following begin after five minutes, and fire within five more. A critical check:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="a"}', values: 1x20}
      - {series: 'fivenines_check{instance="a"}', values: 0x5 2x15}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 5m, exp_samples: []}
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="ClusterCritical",severity="critical"}', value: 1}]
  # No metrics:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="a"}', values: 1x5}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 5m, exp_samples: []}
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="ClusterMetricsMissing",severity="critical"}', value: 1}]
  # None from the member b, while c reboots and d has been removed:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="a"}', values: 1x20}
      - {series: 'fivenines_node_self{instance="b",node="b"}', values: 1x5}
      - {series: 'fivenines_node_self{instance="c",node="c"}', values: 1x5}
      - {series: 'fivenines_node_self{instance="d",node="d"}', values: 1x5}
      - {series: 'fivenines_node_member{instance="a",node="b"}', values: 1x20}
      - {series: 'fivenines_node_member{instance="a",node="c"}', values: 1x5 0x15}
      - {series: 'fivenines_node_member{instance="a",node="d"}', values: 1x5}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 5m, exp_samples: []}
      - expr: group by (alertname, severity, node) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="ClusterMetricsMissing",severity="critical",node="b"}', value: 1}]
  # A file that is no longer written:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="a"}', values: 1x20}
      - {series: 'fivenines_time_seconds{instance="a"}', values: 0+60x5 300x15}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 5m, exp_samples: []}
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="ClusterMetricsMissing",severity="critical"}', value: 1}]
  # A crash:
  - interval: 1m
    input_series:
      - {series: 'fivenines_up{instance="a"}', values: 1x20}
      - {series: 'fivenines_domain_away_seconds{instance="a",domain="web",why="crash"}', values: 0x5 20x15}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 5m, exp_samples: []}
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="DomainCrashed",severity="warning"}', value: 1}]
