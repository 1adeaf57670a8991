# Tests of both files of alerts with two clusters in one job: promtool test rules deploy/prometheus/clusters.test.yml
#
# The labels are those of a ServiceMonitor, which names the job after the Service. The cluster b2 stays healthy, and
# something happens to the cluster a1 after an hour. The steps are long, so that a test of a whole day is quick.
rule_files: [alerts.yml, alerts-standard.yml]
evaluation_interval: 30m

tests:
  - name: a majority is down
    interval: 30m
    input_series:
      - &b_up {series: 'up{job="members", namespace="staging", pod="oarlock-0", instance="b"}', values: 1x60}
      - &b_id {series: 'oarlock_cluster_info{job="members", namespace="staging", pod="oarlock-0", instance="b", cluster_id="b2"}', values: 1x60}
      - &b_works {series: 'oarlock_available{job="members", namespace="staging", pod="oarlock-0", instance="b"}', values: 1x60}
      - &a_stays {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="oarlock-0", instance="a", cluster_id="a1"}', values: 1x60}
      - &a_fails {series: 'oarlock_available{job="members", namespace="prod", pod="oarlock-0", instance="a"}', values: 1 1 0 0 0}
      - &a_finds {series: 'oarlock_findings{job="members", namespace="prod", pod="oarlock-0", instance="a", code="no-majority"}', values: 0 0 1 1 1}
    promql_expr_test:
      - &silent_before {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - &no_majority
        eval_time: 2h
        expr: &firing count by (alertname, severity, namespace, cluster_id) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="no-majority", severity="broken", namespace="prod", cluster_id="a1"}', value: 1}
          - {labels: '{alertname="OarlockNoMajority", severity="critical", namespace="prod", cluster_id="a1"}', value: 1}
    alert_rule_test:
      - eval_time: 2h
        alertname: OarlockNoMajority
        exp_alerts:
          - exp_labels: {job: members, namespace: prod, cluster_id: a1, code: no-majority, finding: no-majority, severity: critical}
            exp_annotations:
              summary: "Oarlock prod (a1): A majority of the members does not answer"
              description: Run `oarlock doctor` for the cause and the remedy.
              runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#no-majority

  - name: a majority is down, and only the id tells the clusters apart
    interval: 30m
    input_series:
      - &c_id {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="other-0", instance="c", cluster_id="b2"}', values: 1x60}
      - &c_works {series: 'oarlock_available{job="members", namespace="prod", pod="other-0", instance="c"}', values: 1x60}
      - *a_stays
      - *a_fails
      - *a_finds
    promql_expr_test: [*silent_before, *no_majority]

  - name: all members are down for more than a day, and stay targets
    interval: 30m
    input_series:
      - *b_up
      - *b_id
      - *b_works
      - {series: 'up{job="members", namespace="prod", pod="oarlock-0", instance="a"}', values: 1 1 0x60}
      - &a_id_ends {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="oarlock-0", instance="a", cluster_id="a1"}', values: 1 1 stale}
      - &a_ends {series: 'oarlock_available{job="members", namespace="prod", pod="oarlock-0", instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - *silent_before
      - &no_answer
        eval_time: 2h
        expr: *firing
        exp_samples: &lost
          - {labels: '{alertname="no-answer", severity="broken", namespace="prod", cluster_id="a1"}', value: 1}
          - {labels: '{alertname="OarlockNoAnswer", severity="critical", namespace="prod", cluster_id="a1"}', value: 1}
      - {eval_time: 26h, expr: *firing, exp_samples: *lost}

  - name: discovery drops the targets, and the cluster counts as retired after a day
    interval: 30m
    input_series: [*b_up, *b_id, *b_works, *a_id_ends, *a_ends]
    promql_expr_test:
      - *silent_before
      - *no_answer
      - {eval_time: 23h, expr: *firing, exp_samples: *lost}
      - {eval_time: 25h, expr: ALERTS, exp_samples: []}

  - name: discovery drops the targets, and only the id tells the clusters apart
    interval: 30m
    input_series: [*c_id, *c_works, *a_id_ends, *a_ends]
    promql_expr_test: [*silent_before, *no_answer]

  - name: members of release 0.3 vanish
    interval: 30m
    input_series: [*b_up, *b_id, *b_works, *a_ends]
    promql_expr_test:
      - &no_answer_without_id
        eval_time: 2h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="no-answer", severity="broken", namespace="prod"}', value: 1}
          - {labels: '{alertname="OarlockNoAnswer", severity="critical", namespace="prod"}', value: 1}

  - name: a cluster has never answered, in the job of servicemonitor.yaml
    interval: 30m
    input_series:
      - {series: 'up{job="oarlock", namespace="staging", instance="b"}', values: 1x60}
      - {series: 'up{job="oarlock", namespace="prod", instance="a"}', values: 0x5}
    promql_expr_test: [*no_answer_without_id]

  - name: a pod comes back at another address
    interval: 30m
    input_series:
      - *a_id_ends
      - *a_ends
      - {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="oarlock-0", instance="d", cluster_id="a1"}', values: _x5 1 1}
      - {series: 'oarlock_available{job="members", namespace="prod", pod="oarlock-0", instance="d"}', values: _x5 1 1}
    promql_expr_test: [*no_answer, &silent_after {eval_time: 3h, expr: ALERTS, exp_samples: []}]

  - name: a cluster is restored in the same pods, and has a new id
    interval: 30m
    input_series:
      - *a_id_ends
      - *a_ends
      - {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="oarlock-0", instance="d", cluster_id="e5"}', values: _x5 1 1}
      - {series: 'oarlock_available{job="members", namespace="prod", pod="oarlock-0", instance="d"}', values: _x5 1 1}
    promql_expr_test: [*no_answer, *silent_after]

  - name: a cluster is restored at the same addresses, and then loses one member, and then all
    interval: 30m
    input_series:
      - {series: 'oarlock_cluster_info{job="members", namespace="prod", instance="a", cluster_id="a1"}', values: _ 1 stale}
      - {series: 'oarlock_cluster_info{job="members", namespace="prod", instance="a", cluster_id="e5"}', values: _ _ 1 stale}
      - {series: 'oarlock_available{job="members", namespace="prod", instance="a"}', values: 1 1 1 stale}
      - {series: 'up{job="members", namespace="prod", instance="a"}', values: 1 1 1 0x9}
      - &d_id {series: 'oarlock_cluster_info{job="members", namespace="prod", instance="d", cluster_id="e5"}', values: _ _ 1x4 stale}
      - &d_works {series: 'oarlock_available{job="members", namespace="prod", instance="d"}', values: _ _ 1x4 stale}
    promql_expr_test:
      - *silent_after
      - &only_new_id
        eval_time: 5h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="no-answer", severity="broken", namespace="prod", cluster_id="e5"}', value: 1}
          - {labels: '{alertname="OarlockNoAnswer", severity="critical", namespace="prod", cluster_id="e5"}', value: 1}

  - name: a cluster is restored in the same pods, and then loses one member, and then all
    interval: 30m
    input_series:
      - *a_id_ends
      - *a_ends
      - {series: 'oarlock_cluster_info{job="members", namespace="prod", pod="oarlock-0", instance="f", cluster_id="e5"}', values: _ _ 1 stale}
      - {series: 'oarlock_available{job="members", namespace="prod", pod="oarlock-0", instance="f"}', values: _ _ 1 stale}
      - *d_id
      - *d_works
    promql_expr_test: [*silent_after, *only_new_id]

  - name: a member of release 0.3 is replaced by one with an id
    interval: 30m
    input_series: [*a_ends, *c_id, *c_works]
    promql_expr_test: [*silent_before, *silent_after]

  - name: the job is renamed
    interval: 30m
    input_series:
      - *a_id_ends
      - *a_ends
      - {series: 'oarlock_cluster_info{job="oarlock", namespace="prod", pod="oarlock-0", instance="a", cluster_id="a1"}', values: _ _ 1x9}
      - {series: 'oarlock_available{job="oarlock", namespace="prod", pod="oarlock-0", instance="a"}', values: _ _ 1x9}
    promql_expr_test: [*silent_after]

  - name: a copy in another namespace has the same id
    interval: 30m
    input_series:
      - *b_works
      - {series: 'oarlock_cluster_info{job="members", namespace="staging", pod="oarlock-0", instance="b", cluster_id="a1"}', values: 1x60}
      - *a_id_ends
      - *a_ends
    promql_expr_test: [*silent_before, *no_answer]
