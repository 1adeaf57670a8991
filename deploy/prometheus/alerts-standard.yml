# Alerts for Oarlock, with the usual names and severities. docs/monitoring.md explains how to use them.
# generate.py writes this file.
#
# The members apply the rules, and wait 10 s before a finding counts. So their alerts need no thresholds and no `for`.
# Members with the same labels `job`, `cluster` and `namespace` that report the same `cluster_id` are one cluster.
groups:
  - name: oarlock_standard
    rules:
      # The members that answer; 1 for those with a working cluster. Release 0.3 reports no `cluster_id`.
      - record: oarlock_standard:members
        expr: >-
          max by (job, cluster, namespace, cluster_id, instance, pod) (
            oarlock_available * on (job, cluster, namespace, instance) group_left (cluster_id)
            max by (job, cluster, namespace, cluster_id, instance) (oarlock_cluster_info)
            or on (job, cluster, namespace, instance) oarlock_available
          )

      # The time of each member's last answer. Former members stay while they are targets, however long they are down.
      - record: oarlock_standard:known_members
        expr: >-
          timestamp(oarlock_standard:members)
          or on (job, cluster, namespace, instance)
          (last_over_time(oarlock_standard:known_members[1h]) and on (job, cluster, namespace, instance) up == 0)

      # A member that is cut off sees all others as silent. Its view counts only if no member has a working cluster.
      - record: oarlock_standard:observers
        expr: >-
          group by (job, cluster, namespace, cluster_id, instance) (
            oarlock_standard:members == on (job, cluster, namespace, cluster_id) group_left ()
            max by (job, cluster, namespace, cluster_id) (oarlock_standard:members)
          )

      - record: oarlock_standard:findings
        expr: >-
          max by (job, cluster, namespace, cluster_id, code, member) (
            oarlock_findings * on (job, cluster, namespace, instance) group_left (cluster_id) oarlock_standard:observers
          )

      # Clusters that were there in the last day, and of which no member answers. An address or a pod that answers for
      # another cluster was restored or reused on purpose, and a job may have been renamed. Members without `cluster_id`
      # may have got one by an upgrade. The id alone proves nothing: clusters with the same settings have the same id.
      # An address or a pod that is down counts only for the cluster for which it has answered last.
      - record: oarlock_standard:lost_clusters
        expr: >-
          count by (job, cluster, namespace, cluster_id) (
            topk by (job, cluster, namespace, instance) (1, last_over_time(oarlock_standard:known_members[1d]))
            unless last_over_time(oarlock_standard:known_members{pod!=""}[1d]) < on (job, cluster, namespace, pod) group_left ()
              max by (job, cluster, namespace, pod) (last_over_time(oarlock_standard:known_members[1d]))
            unless on (job, cluster, namespace, instance) oarlock_standard:members
            unless on (job, cluster, namespace, pod) oarlock_standard:members{pod!=""}
            unless on (cluster, namespace, cluster_id, instance) oarlock_standard:members{cluster_id!=""}
          )
          unless on (job, cluster, namespace, cluster_id)
          (oarlock_standard:members or count by (job, cluster, namespace) (oarlock_standard:members))

      - alert: OarlockNoAnswer
        expr: >-
          oarlock_standard:lost_clusters
          or on (job, cluster, namespace) max by (job, cluster, namespace) (up{job=~"oarlock.*"}) == 0
        for: 10s
        labels: {severity: critical, finding: no-answer}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: No member answers Prometheus"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/monitoring.md#alerts

      - alert: OarlockUnchecked
        expr: >-
          min by (job, cluster, namespace, cluster_id) (
            oarlock_unchecked * on (job, cluster, namespace, instance) group_left (cluster_id) oarlock_standard:observers
          ) > 0
        for: 5m
        labels: {severity: info, finding: unchecked}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A part of the cluster is not checked"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#what-is-not-checked

      - alert: OarlockArchiverFailing
        expr: >-
          group by (job, cluster, namespace, instance) (
            oarlock_archive_age_seconds > 60
            or up{job="archiver"} == 0
            or up == 0 and on (job, cluster, namespace, instance) last_over_time(oarlock_archive_age_seconds[1d])
          )
        for: 1m
        labels: {severity: warning, finding: archiver-failing}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: An archiver is down, or its archive is more than a minute old"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/monitoring.md#alerts

      - alert: OarlockRenderFailing
        expr: oarlock_render_failing_seconds > 300
        labels: {severity: warning, finding: render-failing}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A rendered file has not been updated or reloaded for five minutes"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/guides/config-files.md#when-something-fails

      - alert: OarlockNoMajority
        expr: oarlock_standard:findings{code="no-majority"} > 0
        labels: {severity: critical, finding: no-majority}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A majority of the members does not answer"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#no-majority

      - alert: OarlockNoLeader
        expr: oarlock_standard:findings{code="no-leader"} > 0
        labels: {severity: critical, finding: no-leader}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The cluster has no leader"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#no-leader

      - alert: OarlockSplitBrain
        expr: oarlock_standard:findings{code="split-brain"} > 0
        labels: {severity: critical, finding: split-brain}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Processes that have left the cluster, or copies of members, still act as a part of it"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#split-brain

      - alert: OarlockDiskFull
        expr: oarlock_standard:findings{code="disk-full"} > 0
        labels: {severity: critical, finding: disk-full}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Space has run out on {{ or $labels.member \"the cluster\" }}; writes are refused once most members are full"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#disk-full

      - alert: OarlockDamagedData
        expr: oarlock_standard:findings{code="damaged-data"} > 0
        labels: {severity: critical, finding: damaged-data}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The data of {{ or $labels.member \"the cluster\" }} is damaged"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#damaged-data

      - alert: OarlockCertificateExpired
        expr: oarlock_standard:findings{code="certificate-expired"} > 0
        labels: {severity: critical, finding: certificate-expired}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A certificate of {{ or $labels.member \"the cluster\" }} has expired"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#certificate-expired

      - alert: OarlockTransactionDamaged
        expr: oarlock_standard:findings{code="transaction-damaged"} > 0
        labels: {severity: critical, finding: transaction-damaged}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A transaction did not end as decided in one of its databases"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#transaction-damaged

      - alert: OarlockMoveUnfinished
        expr: oarlock_standard:findings{code="move-unfinished"} > 0
        labels: {severity: warning, finding: move-unfinished}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The cluster takes no writes during a move from or to etcd"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#move-unfinished

      - alert: OarlockMajorityAtRisk
        expr: oarlock_standard:findings{code="majority-at-risk"} > 0
        labels: {severity: warning, finding: majority-at-risk}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The next failure stops the cluster"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#majority-at-risk

      - alert: OarlockMemberSilent
        expr: oarlock_standard:findings{code="member-silent"} > 0
        labels: {severity: warning, finding: member-silent}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} does not answer"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#member-silent

      - alert: OarlockMemberUnstable
        expr: oarlock_standard:findings{code="member-unstable"} > 0
        labels: {severity: warning, finding: member-unstable}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} keeps failing"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#member-unstable

      - alert: OarlockMemberBehind
        expr: oarlock_standard:findings{code="member-behind"} > 0
        labels: {severity: warning, finding: member-behind}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} is behind the leader"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#member-behind

      - alert: OarlockLeaderChanges
        expr: oarlock_standard:findings{code="leader-changes"} > 0
        labels: {severity: warning, finding: leader-changes}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The leader changes often"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#leader-changes

      - alert: OarlockPeersApart
        expr: oarlock_standard:findings{code="peers-apart"} > 0
        labels: {severity: warning, finding: peers-apart}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} cannot reach another member that runs"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#peers-apart

      - alert: OarlockClockOff
        expr: oarlock_standard:findings{code="clock-off"} > 0
        labels: {severity: warning, finding: clock-off}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The clock of {{ or $labels.member \"the cluster\" }} differs from the others"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#clock-off

      - alert: OarlockSlowDisk
        expr: oarlock_standard:findings{code="slow-disk"} > 0
        labels: {severity: warning, finding: slow-disk}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The disk of {{ or $labels.member \"the cluster\" }} is slow"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#slow-disk

      - alert: OarlockDiskLow
        expr: oarlock_standard:findings{code="disk-low"} > 0
        labels: {severity: warning, finding: disk-low}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The disk of {{ or $labels.member \"the cluster\" }} is almost full"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#disk-low

      - alert: OarlockBackendQuotaLow
        expr: oarlock_standard:findings{code="backend-quota-low"} > 0
        labels: {severity: warning, finding: backend-quota-low}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The state of {{ or $labels.member \"the cluster\" }} is near --quota-backend-bytes"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#backend-quota-low

      - alert: OarlockCertificateEnds
        expr: oarlock_standard:findings{code="certificate-ends"} > 0
        labels: {severity: warning, finding: certificate-ends}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A certificate of {{ or $labels.member \"the cluster\" }} expires soon, or has expired"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#certificate-ends

      - alert: OarlockCertificateName
        expr: oarlock_standard:findings{code="certificate-name"} > 0
        labels: {severity: warning, finding: certificate-name}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A certificate of {{ or $labels.member \"the cluster\" }} is not valid for its address"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#certificate-name

      - alert: OarlockClientCertificateEnds
        expr: oarlock_standard:findings{code="client-certificate-ends"} > 0
        labels: {severity: warning, finding: client-certificate-ends}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The certificate of a client expires soon, or has expired"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#client-certificate-ends

      - alert: OarlockTrustDiffers
        expr: oarlock_standard:findings{code="trust-differs"} > 0
        labels: {severity: warning, finding: trust-differs}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The members have different CAs or revocation lists"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#trust-differs

      - alert: OarlockMemberMissing
        expr: oarlock_standard:findings{code="member-missing"} > 0
        labels: {severity: warning, finding: member-missing}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A new or replaced member has not joined"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#member-missing

      - alert: OarlockFilesLow
        expr: oarlock_standard:findings{code="files-low"} > 0
        labels: {severity: warning, finding: files-low}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} is near its limit of connections"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#files-low

      - alert: OarlockQuotaFull
        expr: oarlock_standard:findings{code="quota-full"} > 0
        labels: {severity: warning, finding: quota-full}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A quota is used up"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#quota-full

      - alert: OarlockLateHeartbeats
        expr: oarlock_standard:findings{code="late-heartbeats"} > 0
        labels: {severity: warning, finding: late-heartbeats}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The leader {{ or $labels.member \"the cluster\" }} sends its heartbeats late"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#late-heartbeats

      - alert: OarlockMemoryLow
        expr: oarlock_standard:findings{code="memory-low"} > 0
        labels: {severity: warning, finding: memory-low}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} is short of memory"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#memory-low

      - alert: OarlockLogLost
        expr: oarlock_standard:findings{code="log-lost"} > 0
        labels: {severity: warning, finding: log-lost}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} loses lines of its log or audit log"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#log-lost

      - alert: OarlockTransactionInDoubt
        expr: oarlock_standard:findings{code="transaction-in-doubt"} > 0
        labels: {severity: warning, finding: transaction-in-doubt}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A branch of a transaction stays in doubt"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#transaction-in-doubt

      - alert: OarlockUnknownCalls
        expr: oarlock_standard:findings{code="unknown-calls"} > 0
        labels: {severity: warning, finding: unknown-calls}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Calls with an unknown outcome wait for an operator"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#unknown-calls

      - alert: OarlockSetAside
        expr: oarlock_standard:findings{code="set-aside"} > 0
        labels: {severity: warning, finding: set-aside}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Requests of a replicated service are set aside"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#set-aside

      - alert: OarlockJobOverdue
        expr: oarlock_standard:findings{code="job-overdue"} > 0
        labels: {severity: warning, finding: job-overdue}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A job has not succeeded in the expected time"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#job-overdue

      - alert: OarlockShardsUnowned
        expr: oarlock_standard:findings{code="shards-unowned"} > 0
        labels: {severity: warning, finding: shards-unowned}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A pool has shards that none of its running instances can take"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#shards-unowned

      - alert: OarlockSiteBehind
        expr: oarlock_standard:findings{code="site-behind"} > 0
        labels: {severity: warning, finding: site-behind}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A following site is behind"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#site-behind

      - alert: OarlockSiteRemoved
        expr: oarlock_standard:findings{code="site-removed"} > 0
        labels: {severity: warning, finding: site-removed}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Members that a failover has removed have not returned"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#site-removed

      - alert: OarlockSiteVotes
        expr: oarlock_standard:findings{code="site-votes"} > 0
        labels: {severity: warning, finding: site-votes}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A following site has voting members"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#site-votes

      - alert: OarlockArchiveOld
        expr: oarlock_standard:findings{code="archive-old"} > 0
        labels: {severity: warning, finding: archive-old}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: An archive does not advance"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#archive-old

      - alert: OarlockZnodeReplyLarge
        expr: oarlock_standard:findings{code="znode-reply-large"} > 0
        labels: {severity: warning, finding: znode-reply-large}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Replies to ZooKeeper clients are larger than they accept by default"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#znode-reply-large

      - alert: OarlockUpgradeWaits
        expr: oarlock_standard:findings{code="upgrade-waits"} > 0
        labels: {severity: info, finding: upgrade-waits}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The release level cannot rise"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#upgrade-waits

      - alert: OarlockVersionsDiffer
        expr: oarlock_standard:findings{code="versions-differ"} > 0
        labels: {severity: info, finding: versions-differ}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The members run different versions"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#versions-differ

      - alert: OarlockChangeUnfinished
        expr: oarlock_standard:findings{code="change-unfinished"} > 0
        labels: {severity: info, finding: change-unfinished}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A change of members, settings or the CA is unfinished"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#change-unfinished

      - alert: OarlockForceFlagSet
        expr: oarlock_standard:findings{code="force-flag-set"} > 0
        labels: {severity: info, finding: force-flag-set}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} still has --force-new-cluster"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#force-flag-set

      - alert: OarlockMemoryUnequal
        expr: oarlock_standard:findings{code="memory-unequal"} > 0
        labels: {severity: info, finding: memory-unequal}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Member {{ or $labels.member \"the cluster\" }} has much less memory than the others"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#memory-unequal

      - alert: OarlockJobFailing
        expr: oarlock_standard:findings{code="job-failing"} > 0
        labels: {severity: info, finding: job-failing}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A job has failed, was cut off, or is blocked by an earlier run"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#job-failing

      - alert: OarlockOneMachine
        expr: oarlock_standard:findings{code="one-machine"} > 0
        labels: {severity: info, finding: one-machine}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The cluster stops if one machine fails"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#one-machine

      - alert: OarlockEvenMembers
        expr: oarlock_standard:findings{code="even-members"} > 0
        labels: {severity: info, finding: even-members}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The number of voting members is even"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#even-members

      - alert: OarlockOpenAccess
        expr: oarlock_standard:findings{code="open-access"} > 0
        labels: {severity: info, finding: open-access}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: Clients can connect without authentication"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#open-access

      - alert: OarlockClearText
        expr: oarlock_standard:findings{code="clear-text"} > 0
        labels: {severity: info, finding: clear-text}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: A port accepts connections without TLS"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#clear-text

      - alert: OarlockHistoryUnlimited
        expr: oarlock_standard:findings{code="history-unlimited"} > 0
        labels: {severity: info, finding: history-unlimited}
        annotations:
          summary: "Oarlock {{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}{{ with $labels.cluster_id }} ({{ . }}){{ end }}: The history of znodes grows without a limit"
          description: Run `oarlock doctor` for the cause and the remedy.
          runbook_url: file:///usr/share/doc/oarlock/docs/findings.md#history-unlimited
