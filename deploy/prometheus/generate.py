#!/usr/bin/env python3
"""Writes both files of alert rules from the list of findings. With --check, fails if they are not current."""

import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
CODES = HERE.parents[1] / "server/findings/src/code.rs"
# The packages install the manual here.
MANUAL_URL = "file:///usr/share/doc/oarlock/docs"
SEVERITIES = {"Broken": "broken", "AtRisk": "at-risk", "Advice": "advice"}
STANDARD_SEVERITIES = {"broken": "critical", "at-risk": "warning", "advice": "info"}
CLUSTER_NAME = (
    "{{ with $labels.cluster }}{{ . }}/{{ end }}{{ or $labels.namespace $labels.job }}"
    "{{ with $labels.cluster_id }} ({{ . }}){{ end }}"
)

HEAD = """\
# {title} docs/monitoring.md explains how to use them.
# generate.py writes this file.
#
# The members apply the rules, and wait 10 s before a finding counts. So their alerts need no thresholds and no `for`.
# Members with the same labels `job`, `cluster` and `namespace` that report the same `cluster_id` are one cluster.
groups:
  - name: {prefix}
    rules:
      # The members that answer; 1 for those with a working cluster. Release 0.3 reports no `cluster_id`.
      - record: {prefix}:members
        expr: >-
          max by (job, cluster, namespace, cluster_id, instance, pod) (
            oarlock_available * on (job, cluster, namespace, instance) group_left (cluster_id)
            max by (job, cluster, namespace, cluster_id, instance) (oarlock_cluster_info)
            or on (job, cluster, namespace, instance) oarlock_available
          )

      # The time of each member's last answer. Former members stay while they are targets, however long they are down.
      - record: {prefix}:known_members
        expr: >-
          timestamp({prefix}:members)
          or on (job, cluster, namespace, instance)
          (last_over_time({prefix}:known_members[1h]) and on (job, cluster, namespace, instance) up == 0)

      # A member that is cut off sees all others as silent. Its view counts only if no member has a working cluster.
      - record: {prefix}:observers
        expr: >-
          group by (job, cluster, namespace, cluster_id, instance) (
            {prefix}:members == on (job, cluster, namespace, cluster_id) group_left ()
            max by (job, cluster, namespace, cluster_id) ({prefix}:members)
          )

      - record: {prefix}:findings
        expr: >-
          max by (job, cluster, namespace, cluster_id, code, member) (
            oarlock_findings * on (job, cluster, namespace, instance) group_left (cluster_id) {prefix}:observers
          )

      # Clusters that were there in the last day, and of which no member answers. An address or a pod that answers for
      # another cluster was restored or reused on purpose, and a job may have been renamed. Members without `cluster_id`
      # may have got one by an upgrade. The id alone proves nothing: clusters with the same settings have the same id.
      # An address or a pod that is down counts only for the cluster for which it has answered last.
      - record: {prefix}:lost_clusters
        expr: >-
          count by (job, cluster, namespace, cluster_id) (
            topk by (job, cluster, namespace, instance) (1, last_over_time({prefix}:known_members[1d]))
            unless last_over_time({prefix}:known_members{{pod!=""}}[1d]) < on (job, cluster, namespace, pod) group_left ()
              max by (job, cluster, namespace, pod) (last_over_time({prefix}:known_members[1d]))
            unless on (job, cluster, namespace, instance) {prefix}:members
            unless on (job, cluster, namespace, pod) {prefix}:members{{pod!=""}}
            unless on (cluster, namespace, cluster_id, instance) {prefix}:members{{cluster_id!=""}}
          )
          unless on (job, cluster, namespace, cluster_id)
          ({prefix}:members or count by (job, cluster, namespace) ({prefix}:members))
"""

# The second part covers clusters that Prometheus has never reached, and knows only by the name of their job.
NO_ANSWER = """>-
          {prefix}:lost_clusters
          or on (job, cluster, namespace) max by (job, cluster, namespace) (up{{job=~"oarlock.*"}}) == 0"""
UNCHECKED = """>-
          min by (job, cluster, namespace, cluster_id) (
            oarlock_unchecked * on (job, cluster, namespace, instance) group_left (cluster_id) {prefix}:observers
          ) > 0"""
# An archiver that is down is known by its metric of the last day, or by the name of its job in docs/install.md.
ARCHIVER_FAILING = """>-
          group by (job, cluster, namespace, instance) (
            oarlock_archive_age_seconds > 60
            or up{{job="archiver"}} == 0
            or up == 0 and on (job, cluster, namespace, instance) last_over_time(oarlock_archive_age_seconds[1d])
          )"""


@dataclass
class Alert:
    name: str
    severity: str
    summary: str
    # PromQL, with `{prefix}` for the beginning of the recorded metrics' names.
    query: str
    section: str
    delay: str = ""


def alerts() -> list[Alert]:
    found = [
        Alert("no-answer", "broken", "No member answers Prometheus", NO_ANSWER, "monitoring.md#alerts", "10s"),
        Alert("unchecked", "advice", "A part of the cluster is not checked", UNCHECKED,
              "findings.md#what-is-not-checked", "5m"),
        Alert("archiver-failing", "at-risk", "An archiver is down, or its archive is more than a minute old",
              ARCHIVER_FAILING, "monitoring.md#alerts", "1m"),
        Alert("render-failing", "at-risk", "A rendered file has not been updated or reloaded for five minutes",
              "oarlock_render_failing_seconds > 300", "guides/config-files.md#when-something-fails"),
    ]
    for name, severity, summary in re.findall(r'^    \w+ = "(.+?)", (\w+), "(.+)";$', CODES.read_text(), re.MULTILINE):
        summary = summary.replace("{member}", '{{ or $labels.member "the cluster" }}')
        query = '{prefix}:findings{{code="' + name + '"}} > 0'
        found.append(Alert(name, SEVERITIES[severity], summary, query, f"findings.md#{name}"))
    return found


def rule(name: str, alert: Alert, prefix: str, labels: str, annotations: dict[str, str]) -> str:
    lines = [f"- alert: {name}", f"  expr: {alert.query.format(prefix=prefix)}"]
    if alert.delay:
        lines.append(f"  for: {alert.delay}")
    lines += [f"  labels: {{{labels}}}", "  annotations:"]
    lines += [f"    {key}: {value}" for key, value in annotations.items()]
    return "\n" + "".join(f"      {line}\n" for line in lines)


def finding_rules() -> str:
    text = HEAD.format(title="Alerts for Oarlock, under the names of the findings of `oarlock doctor`.", prefix="oarlock")
    for alert in alerts():
        annotations = {"summary": alert.summary, "manual": f"docs/{alert.section}"}
        text += rule(alert.name, alert, "oarlock", f"severity: {alert.severity}", annotations)
    return text


def standard_rules() -> str:
    # The recorded metrics have names of their own, so that Prometheus can load both files while routes are moved.
    prefix = "oarlock_standard"
    text = HEAD.format(title="Alerts for Oarlock, with the usual names and severities.", prefix=prefix)
    for alert in alerts():
        name = "Oarlock" + alert.name.title().replace("-", "")
        labels = f"severity: {STANDARD_SEVERITIES[alert.severity]}, finding: {alert.name}"
        annotations = {
            "summary": json.dumps(f"Oarlock {CLUSTER_NAME}: {alert.summary}"),
            "description": "Run `oarlock doctor` for the cause and the remedy.",
            "runbook_url": f"{MANUAL_URL}/{alert.section}",
        }
        text += rule(name, alert, prefix, labels, annotations)
    return text


def main() -> None:
    for name, text in {"alerts.yml": finding_rules(), "alerts-standard.yml": standard_rules()}.items():
        if sys.argv[1:] != ["--check"]:
            (HERE / name).write_text(text)
        elif (HERE / name).read_text() != text:
            sys.exit(f"{name} is not current: run deploy/prometheus/generate.py")


if __name__ == "__main__":
    main()
