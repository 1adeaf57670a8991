# Alerts for Oarlock, under the names of the findings of `oarlock doctor`. docs/monitoring.md explains how to use them.
# generate.py writes this file.
#
# The members apply the rules, and wait 10 s before a finding counts. So their alerts need no thresholds and no `for`.
# Members with the same labels `job`, `cluster` and `namespace` that report the same `cluster_id` are one cluster.
groups:
  - name: oarlock
    rules:
      # The members that answer; 1 for those with a working cluster. Release 0.3 reports no `cluster_id`.
      - record: oarlock:members
        expr: >-
          max by (job, cluster, namespace, cluster_id, instance, pod) (
            oarlock_available * on (job, cluster, namespace, instance) group_left (cluster_id)
            max by (job, cluster, namespace, cluster_id, instance) (oarlock_cluster_info)
            or on (job, cluster, namespace, instance) oarlock_available
          )

      # The time of each member's last answer. Former members stay while they are targets, however long they are down.
      - record: oarlock:known_members
        expr: >-
          timestamp(oarlock:members)
          or on (job, cluster, namespace, instance)
          (last_over_time(oarlock:known_members[1h]) and on (job, cluster, namespace, instance) up == 0)

      # A member that is cut off sees all others as silent. Its view counts only if no member has a working cluster.
      - record: oarlock:observers
        expr: >-
          group by (job, cluster, namespace, cluster_id, instance) (
            oarlock:members == on (job, cluster, namespace, cluster_id) group_left ()
            max by (job, cluster, namespace, cluster_id) (oarlock:members)
          )

      - record: oarlock:findings
        expr: >-
          max by (job, cluster, namespace, cluster_id, code, member) (
            oarlock_findings * on (job, cluster, namespace, instance) group_left (cluster_id) oarlock:observers
          )

      # Clusters that were there in the last day, and of which no member answers. An address or a pod that answers for
      # another cluster was restored or reused on purpose, and a job may have been renamed. Members without `cluster_id`
      # may have got one by an upgrade. The id alone proves nothing: clusters with the same settings have the same id.
      # An address or a pod that is down counts only for the cluster for which it has answered last.
      - record: oarlock:lost_clusters
        expr: >-
          count by (job, cluster, namespace, cluster_id) (
            topk by (job, cluster, namespace, instance) (1, last_over_time(oarlock:known_members[1d]))
            unless last_over_time(oarlock:known_members{pod!=""}[1d]) < on (job, cluster, namespace, pod) group_left ()
              max by (job, cluster, namespace, pod) (last_over_time(oarlock:known_members[1d]))
            unless on (job, cluster, namespace, instance) oarlock:members
            unless on (job, cluster, namespace, pod) oarlock:members{pod!=""}
            unless on (cluster, namespace, cluster_id, instance) oarlock:members{cluster_id!=""}
          )
          unless on (job, cluster, namespace, cluster_id)
          (oarlock:members or count by (job, cluster, namespace) (oarlock:members))

      - alert: no-answer
        expr: >-
          oarlock:lost_clusters
          or on (job, cluster, namespace) max by (job, cluster, namespace) (up{job=~"oarlock.*"}) == 0
        for: 10s
        labels: {severity: broken}
        annotations:
          summary: No member answers Prometheus
          manual: docs/monitoring.md#alerts

      - alert: unchecked
        expr: >-
          min by (job, cluster, namespace, cluster_id) (
            oarlock_unchecked * on (job, cluster, namespace, instance) group_left (cluster_id) oarlock:observers
          ) > 0
        for: 5m
        labels: {severity: advice}
        annotations:
          summary: A part of the cluster is not checked
          manual: docs/findings.md#what-is-not-checked

      - alert: archiver-failing
        expr: >-
          group by (job, cluster, namespace, instance) (
            oarlock_archive_age_seconds > 60
            or up{job="archiver"} == 0
            or up == 0 and on (job, cluster, namespace, instance) last_over_time(oarlock_archive_age_seconds[1d])
          )
        for: 1m
        labels: {severity: at-risk}
        annotations:
          summary: An archiver is down, or its archive is more than a minute old
          manual: docs/monitoring.md#alerts

      - alert: render-failing
        expr: oarlock_render_failing_seconds > 300
        labels: {severity: at-risk}
        annotations:
          summary: A rendered file has not been updated or reloaded for five minutes
          manual: docs/guides/config-files.md#when-something-fails

      - alert: no-majority
        expr: oarlock:findings{code="no-majority"} > 0
        labels: {severity: broken}
        annotations:
          summary: A majority of the members does not answer
          manual: docs/findings.md#no-majority

      - alert: no-leader
        expr: oarlock:findings{code="no-leader"} > 0
        labels: {severity: broken}
        annotations:
          summary: The cluster has no leader
          manual: docs/findings.md#no-leader

      - alert: split-brain
        expr: oarlock:findings{code="split-brain"} > 0
        labels: {severity: broken}
        annotations:
          summary: Processes that have left the cluster, or copies of members, still act as a part of it
          manual: docs/findings.md#split-brain

      - alert: disk-full
        expr: oarlock:findings{code="disk-full"} > 0
        labels: {severity: broken}
        annotations:
          summary: Space has run out on {{ or $labels.member "the cluster" }}; writes are refused once most members are full
          manual: docs/findings.md#disk-full

      - alert: damaged-data
        expr: oarlock:findings{code="damaged-data"} > 0
        labels: {severity: broken}
        annotations:
          summary: The data of {{ or $labels.member "the cluster" }} is damaged
          manual: docs/findings.md#damaged-data

      - alert: certificate-expired
        expr: oarlock:findings{code="certificate-expired"} > 0
        labels: {severity: broken}
        annotations:
          summary: A certificate of {{ or $labels.member "the cluster" }} has expired
          manual: docs/findings.md#certificate-expired

      - alert: transaction-damaged
        expr: oarlock:findings{code="transaction-damaged"} > 0
        labels: {severity: broken}
        annotations:
          summary: A transaction did not end as decided in one of its databases
          manual: docs/findings.md#transaction-damaged

      - alert: move-unfinished
        expr: oarlock:findings{code="move-unfinished"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The cluster takes no writes during a move from or to etcd
          manual: docs/findings.md#move-unfinished

      - alert: majority-at-risk
        expr: oarlock:findings{code="majority-at-risk"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The next failure stops the cluster
          manual: docs/findings.md#majority-at-risk

      - alert: member-silent
        expr: oarlock:findings{code="member-silent"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} does not answer
          manual: docs/findings.md#member-silent

      - alert: member-unstable
        expr: oarlock:findings{code="member-unstable"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} keeps failing
          manual: docs/findings.md#member-unstable

      - alert: member-behind
        expr: oarlock:findings{code="member-behind"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} is behind the leader
          manual: docs/findings.md#member-behind

      - alert: leader-changes
        expr: oarlock:findings{code="leader-changes"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The leader changes often
          manual: docs/findings.md#leader-changes

      - alert: peers-apart
        expr: oarlock:findings{code="peers-apart"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} cannot reach another member that runs
          manual: docs/findings.md#peers-apart

      - alert: clock-off
        expr: oarlock:findings{code="clock-off"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The clock of {{ or $labels.member "the cluster" }} differs from the others
          manual: docs/findings.md#clock-off

      - alert: slow-disk
        expr: oarlock:findings{code="slow-disk"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The disk of {{ or $labels.member "the cluster" }} is slow
          manual: docs/findings.md#slow-disk

      - alert: disk-low
        expr: oarlock:findings{code="disk-low"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The disk of {{ or $labels.member "the cluster" }} is almost full
          manual: docs/findings.md#disk-low

      - alert: backend-quota-low
        expr: oarlock:findings{code="backend-quota-low"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The state of {{ or $labels.member "the cluster" }} is near --quota-backend-bytes
          manual: docs/findings.md#backend-quota-low

      - alert: certificate-ends
        expr: oarlock:findings{code="certificate-ends"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A certificate of {{ or $labels.member "the cluster" }} expires soon, or has expired
          manual: docs/findings.md#certificate-ends

      - alert: certificate-name
        expr: oarlock:findings{code="certificate-name"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A certificate of {{ or $labels.member "the cluster" }} is not valid for its address
          manual: docs/findings.md#certificate-name

      - alert: client-certificate-ends
        expr: oarlock:findings{code="client-certificate-ends"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The certificate of a client expires soon, or has expired
          manual: docs/findings.md#client-certificate-ends

      - alert: trust-differs
        expr: oarlock:findings{code="trust-differs"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The members have different CAs or revocation lists
          manual: docs/findings.md#trust-differs

      - alert: member-missing
        expr: oarlock:findings{code="member-missing"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A new or replaced member has not joined
          manual: docs/findings.md#member-missing

      - alert: files-low
        expr: oarlock:findings{code="files-low"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} is near its limit of connections
          manual: docs/findings.md#files-low

      - alert: quota-full
        expr: oarlock:findings{code="quota-full"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A quota is used up
          manual: docs/findings.md#quota-full

      - alert: late-heartbeats
        expr: oarlock:findings{code="late-heartbeats"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: The leader {{ or $labels.member "the cluster" }} sends its heartbeats late
          manual: docs/findings.md#late-heartbeats

      - alert: memory-low
        expr: oarlock:findings{code="memory-low"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} is short of memory
          manual: docs/findings.md#memory-low

      - alert: log-lost
        expr: oarlock:findings{code="log-lost"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} loses lines of its log or audit log
          manual: docs/findings.md#log-lost

      - alert: transaction-in-doubt
        expr: oarlock:findings{code="transaction-in-doubt"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A branch of a transaction stays in doubt
          manual: docs/findings.md#transaction-in-doubt

      - alert: unknown-calls
        expr: oarlock:findings{code="unknown-calls"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Calls with an unknown outcome wait for an operator
          manual: docs/findings.md#unknown-calls

      - alert: set-aside
        expr: oarlock:findings{code="set-aside"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Requests of a replicated service are set aside
          manual: docs/findings.md#set-aside

      - alert: job-overdue
        expr: oarlock:findings{code="job-overdue"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A job has not succeeded in the expected time
          manual: docs/findings.md#job-overdue

      - alert: shards-unowned
        expr: oarlock:findings{code="shards-unowned"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A pool has shards that none of its running instances can take
          manual: docs/findings.md#shards-unowned

      - alert: site-behind
        expr: oarlock:findings{code="site-behind"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A following site is behind
          manual: docs/findings.md#site-behind

      - alert: site-removed
        expr: oarlock:findings{code="site-removed"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Members that a failover has removed have not returned
          manual: docs/findings.md#site-removed

      - alert: site-votes
        expr: oarlock:findings{code="site-votes"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: A following site has voting members
          manual: docs/findings.md#site-votes

      - alert: archive-old
        expr: oarlock:findings{code="archive-old"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: An archive does not advance
          manual: docs/findings.md#archive-old

      - alert: znode-reply-large
        expr: oarlock:findings{code="znode-reply-large"} > 0
        labels: {severity: at-risk}
        annotations:
          summary: Replies to ZooKeeper clients are larger than they accept by default
          manual: docs/findings.md#znode-reply-large

      - alert: upgrade-waits
        expr: oarlock:findings{code="upgrade-waits"} > 0
        labels: {severity: advice}
        annotations:
          summary: The release level cannot rise
          manual: docs/findings.md#upgrade-waits

      - alert: versions-differ
        expr: oarlock:findings{code="versions-differ"} > 0
        labels: {severity: advice}
        annotations:
          summary: The members run different versions
          manual: docs/findings.md#versions-differ

      - alert: change-unfinished
        expr: oarlock:findings{code="change-unfinished"} > 0
        labels: {severity: advice}
        annotations:
          summary: A change of members, settings or the CA is unfinished
          manual: docs/findings.md#change-unfinished

      - alert: force-flag-set
        expr: oarlock:findings{code="force-flag-set"} > 0
        labels: {severity: advice}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} still has --force-new-cluster
          manual: docs/findings.md#force-flag-set

      - alert: memory-unequal
        expr: oarlock:findings{code="memory-unequal"} > 0
        labels: {severity: advice}
        annotations:
          summary: Member {{ or $labels.member "the cluster" }} has much less memory than the others
          manual: docs/findings.md#memory-unequal

      - alert: job-failing
        expr: oarlock:findings{code="job-failing"} > 0
        labels: {severity: advice}
        annotations:
          summary: A job has failed, was cut off, or is blocked by an earlier run
          manual: docs/findings.md#job-failing

      - alert: one-machine
        expr: oarlock:findings{code="one-machine"} > 0
        labels: {severity: advice}
        annotations:
          summary: The cluster stops if one machine fails
          manual: docs/findings.md#one-machine

      - alert: even-members
        expr: oarlock:findings{code="even-members"} > 0
        labels: {severity: advice}
        annotations:
          summary: The number of voting members is even
          manual: docs/findings.md#even-members

      - alert: open-access
        expr: oarlock:findings{code="open-access"} > 0
        labels: {severity: advice}
        annotations:
          summary: Clients can connect without authentication
          manual: docs/findings.md#open-access

      - alert: clear-text
        expr: oarlock:findings{code="clear-text"} > 0
        labels: {severity: advice}
        annotations:
          summary: A port accepts connections without TLS
          manual: docs/findings.md#clear-text

      - alert: history-unlimited
        expr: oarlock:findings{code="history-unlimited"} > 0
        labels: {severity: advice}
        annotations:
          summary: The history of znodes grows without a limit
          manual: docs/findings.md#history-unlimited
