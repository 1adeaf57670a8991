# Tests of alerts.yml: promtool test rules deploy/prometheus/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a member that is cut off counts only while no member has a working cluster
    interval: 1m
    input_series:
      - {series: 'oarlock_available{job="oarlock", instance="n1"}', values: 0 0}
      - {series: 'oarlock_available{job="oarlock", instance="n2"}', values: 1 0}
      - {series: 'oarlock_available{job="oarlock", cluster="other", instance="n2"}', values: 1 1}
      - {series: 'oarlock_findings{job="oarlock", instance="n1", code="member-silent", member="n3"}', values: 1 1}
    alert_rule_test:
      - {eval_time: 0m, alertname: member-silent, exp_alerts: []}
      - eval_time: 1m
        alertname: member-silent
        exp_alerts:
          - exp_labels: {job: oarlock, code: member-silent, member: n3, severity: at-risk}
            exp_annotations: {summary: Member n3 does not answer, manual: docs/findings.md#member-silent}

  - name: no-answer
    interval: 1m
    input_series:
      - {series: 'up{job="oarlock", instance="n1"}', values: 0 0 0 0 0}
      - {series: 'up{job="oarlock", instance="n2"}', values: 1 1 0 0 1}
      - {series: 'up{job="web", instance="w1"}', values: 0 0 0 0 0}
    promql_expr_test:
      - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 3m
        expr: &firing count by (alertname, severity) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="no-answer", severity="broken"}', value: 1}]
      - &silent {eval_time: 4m, expr: ALERTS, exp_samples: []}

  - name: unchecked
    interval: 1m
    input_series:
      - {series: 'oarlock_available{instance="n1"}', values: 1x6}
      - {series: 'oarlock_unchecked{instance="n1"}', values: 1 1 1 1 1 1 0}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing, exp_samples: []}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="unchecked", severity="advice"}', value: 1}]}
      - {eval_time: 6m, expr: ALERTS, exp_samples: []}

  # Two members report a finding in the third minute. Exactly one alert fires then, and none in the fourth.
  - name: no-majority
    interval: 1m
    input_series:
      - &n1 {series: 'oarlock_available{instance="n1"}', values: 1 1 1 1 1}
      - &n2 {series: 'oarlock_available{instance="n2"}', values: 1 1 1 1 1}
      - {series: 'oarlock_findings{instance="n1", code="no-majority"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="no-majority"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="no-majority", severity="broken"}', value: 1}]}
      - *silent

  - name: no-leader
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="no-leader"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="no-leader"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="no-leader", severity="broken"}', value: 1}]}
      - *silent

  - name: split-brain
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="split-brain"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="split-brain"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="split-brain", severity="broken"}', value: 1}]}
      - *silent

  - name: disk-full
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="disk-full"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="disk-full"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="disk-full", severity="broken"}', value: 1}]}
      - *silent

  - name: damaged-data
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="damaged-data"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="damaged-data"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="damaged-data", severity="broken"}', value: 1}]}
      - *silent

  - name: certificate-expired
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="certificate-expired"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="certificate-expired"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="certificate-expired", severity="broken"}', value: 1}]}
      - *silent

  - name: transaction-damaged
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="transaction-damaged"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="transaction-damaged"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="transaction-damaged", severity="broken"}', value: 1}]}
      - *silent

  - name: majority-at-risk
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="majority-at-risk"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="majority-at-risk"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="majority-at-risk", severity="at-risk"}', value: 1}]}
      - *silent

  - name: member-silent
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="member-silent"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="member-silent"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="member-silent", severity="at-risk"}', value: 1}]}
      - *silent

  - name: member-unstable
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="member-unstable"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="member-unstable"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="member-unstable", severity="at-risk"}', value: 1}]}
      - *silent

  - name: member-behind
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="member-behind"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="member-behind"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="member-behind", severity="at-risk"}', value: 1}]}
      - *silent

  - name: leader-changes
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="leader-changes"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="leader-changes"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="leader-changes", severity="at-risk"}', value: 1}]}
      - *silent

  - name: peers-apart
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="peers-apart"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="peers-apart"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="peers-apart", severity="at-risk"}', value: 1}]}
      - *silent

  - name: render-failing
    interval: 1m
    input_series:
      - {series: 'oarlock_render_failing_seconds{instance="web1", step="update"}', values: 0 250 310 0}
    promql_expr_test:
      - {eval_time: 1m, expr: ALERTS, exp_samples: []}
      - eval_time: 2m
        expr: count by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="render-failing", severity="at-risk", instance="web1"}', value: 1}
      - {eval_time: 3m, expr: ALERTS, exp_samples: []}

  - name: archiver-failing
    interval: 1m
    input_series:
      - {series: 'oarlock_archive_age_seconds{job="backup", instance="behind"}', values: 5 65 125 185 5}
      - {series: 'oarlock_archive_age_seconds{job="backup", instance="healthy"}', values: 5 5 5 5 5}
      - {series: 'oarlock_archive_age_seconds{job="backup", instance="dies"}', values: 5 stale _ _ 5}
      - {series: 'up{job="backup", instance="dies"}', values: 1 0 0 0 1}
      - {series: 'up{job="archiver", instance="never-started"}', values: 0 0 0 0 1}
      - {series: 'up{job="web", instance="w1"}', values: 0 0 0 0 0}
    promql_expr_test:
      - eval_time: 3m
        expr: count by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="archiver-failing", severity="at-risk", instance="behind"}', value: 1}
          - {labels: '{alertname="archiver-failing", severity="at-risk", instance="dies"}', value: 1}
          - {labels: '{alertname="archiver-failing", severity="at-risk", instance="never-started"}', value: 1}
      - {eval_time: 4m, expr: ALERTS, exp_samples: []}

  - name: clock-off
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="clock-off"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="clock-off"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="clock-off", severity="at-risk"}', value: 1}]}
      - *silent

  - name: slow-disk
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="slow-disk"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="slow-disk"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="slow-disk", severity="at-risk"}', value: 1}]}
      - *silent

  - name: disk-low
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="disk-low"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="disk-low"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="disk-low", severity="at-risk"}', value: 1}]}
      - *silent

  - name: backend-quota-low
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="backend-quota-low"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="backend-quota-low"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="backend-quota-low", severity="at-risk"}', value: 1}]}
      - *silent

  - name: certificate-ends
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="certificate-ends"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="certificate-ends"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="certificate-ends", severity="at-risk"}', value: 1}]}
      - *silent

  - name: certificate-name
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="certificate-name"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="certificate-name"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="certificate-name", severity="at-risk"}', value: 1}]}
      - *silent

  - name: client-certificate-ends
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="client-certificate-ends"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="client-certificate-ends"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="client-certificate-ends", severity="at-risk"}', value: 1}]}
      - *silent

  - name: trust-differs
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="trust-differs"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="trust-differs"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="trust-differs", severity="at-risk"}', value: 1}]}
      - *silent

  - name: member-missing
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="member-missing"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="member-missing"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="member-missing", severity="at-risk"}', value: 1}]}
      - *silent

  - name: move-unfinished
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="move-unfinished"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="move-unfinished"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="move-unfinished", severity="at-risk"}', value: 1}]}
      - *silent

  - name: files-low
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="files-low"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="files-low"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="files-low", severity="at-risk"}', value: 1}]}
      - *silent

  - name: quota-full
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="quota-full"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="quota-full"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="quota-full", severity="at-risk"}', value: 1}]}
      - *silent

  - name: late-heartbeats
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="late-heartbeats"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="late-heartbeats"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="late-heartbeats", severity="at-risk"}', value: 1}]}
      - *silent

  - name: memory-low
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="memory-low"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="memory-low"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="memory-low", severity="at-risk"}', value: 1}]}
      - *silent

  - name: log-lost
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="log-lost"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="log-lost"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="log-lost", severity="at-risk"}', value: 1}]}
      - *silent

  - name: transaction-in-doubt
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="transaction-in-doubt"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="transaction-in-doubt"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="transaction-in-doubt", severity="at-risk"}', value: 1}]}
      - *silent

  - name: unknown-calls
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="unknown-calls"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="unknown-calls"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="unknown-calls", severity="at-risk"}', value: 1}]}
      - *silent

  - name: set-aside
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="set-aside"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="set-aside"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="set-aside", severity="at-risk"}', value: 1}]}
      - *silent

  - name: job-overdue
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="job-overdue"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="job-overdue"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="job-overdue", severity="at-risk"}', value: 1}]}
      - *silent

  - name: shards-unowned
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="shards-unowned"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="shards-unowned"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="shards-unowned", severity="at-risk"}', value: 1}]}
      - *silent

  - name: job-failing
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="job-failing"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="job-failing"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="job-failing", severity="advice"}', value: 1}]}
      - *silent

  - name: site-behind
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="site-behind"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="site-behind"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="site-behind", severity="at-risk"}', value: 1}]}
      - *silent

  - name: site-removed
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="site-removed"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="site-removed"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="site-removed", severity="at-risk"}', value: 1}]}
      - *silent

  - name: site-votes
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="site-votes"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="site-votes"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="site-votes", severity="at-risk"}', value: 1}]}
      - *silent

  - name: archive-old
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="archive-old"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="archive-old"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="archive-old", severity="at-risk"}', value: 1}]}
      - *silent

  - name: znode-reply-large
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="znode-reply-large"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="znode-reply-large"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="znode-reply-large", severity="at-risk"}', value: 1}]}
      - *silent

  - name: upgrade-waits
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="upgrade-waits"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="upgrade-waits"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="upgrade-waits", severity="advice"}', value: 1}]}
      - *silent

  - name: versions-differ
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="versions-differ"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="versions-differ"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="versions-differ", severity="advice"}', value: 1}]}
      - *silent

  - name: change-unfinished
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="change-unfinished"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="change-unfinished"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="change-unfinished", severity="advice"}', value: 1}]}
      - *silent

  - name: force-flag-set
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="force-flag-set"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="force-flag-set"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="force-flag-set", severity="advice"}', value: 1}]}
      - *silent

  - name: memory-unequal
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="memory-unequal"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="memory-unequal"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="memory-unequal", severity="advice"}', value: 1}]}
      - *silent

  - name: one-machine
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="one-machine"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="one-machine"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="one-machine", severity="advice"}', value: 1}]}
      - *silent

  - name: even-members
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="even-members"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="even-members"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="even-members", severity="advice"}', value: 1}]}
      - *silent

  - name: open-access
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="open-access"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="open-access"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="open-access", severity="advice"}', value: 1}]}
      - *silent

  - name: clear-text
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="clear-text"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="clear-text"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="clear-text", severity="advice"}', value: 1}]}
      - *silent

  - name: history-unlimited
    interval: 1m
    input_series:
      - *n1
      - *n2
      - {series: 'oarlock_findings{instance="n1", code="history-unlimited"}', values: 0 0 0 1 0}
      - {series: 'oarlock_findings{instance="n2", code="history-unlimited"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="history-unlimited", severity="advice"}', value: 1}]}
      - *silent
