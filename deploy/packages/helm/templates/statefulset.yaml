{{- $tls := ternary "/etc/oarlock/tls/tls" "/etc/oarlock/tls/member-$(POD_NAME)" (eq .Values.certManager.enabled true) }}
{{- $address := "https://$(POD_NAME).members.$(POD_NAMESPACE).svc:2379" }}
{{- /* The pods' template must not depend on `replicas`, or scaling would restart the members. */ -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oarlock
spec:
  replicas: {{ .Values.replicas }}
  serviceName: members
  # The first pod alone never becomes ready, so all start together. Updates still replace one pod at a time, but do not
  # wait for a lower pod that is down: apply changes only while all pods are ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock
  template:
    metadata:
      {{- include "oarlock.podMetadata" (list . "oarlock") | nindent 6 }}
    spec:
      {{- include "oarlock.pod" . | nindent 6 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        {{- include "oarlock.awayFromMembers" . | nindent 8 }}
        {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: oarlock
          {{- include "oarlock.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          args:
            {{- $args := include "oarlock.memberArgs" (dict "tls" $tls "address" $address) }}
            {{- $args | nindent 12 }}
            {{- range $flag, $value := .Values.settings }}
            {{- if regexMatch (printf "(?m)^- --%s(=|$)" $flag) $args }}
            {{- fail (printf "remove settings.%s: the chart sets that flag itself" $flag) }}
            {{- else if eq $flag "initial-cluster" }}
            {{- fail "remove settings.initial-cluster, and use firstStart: pods without data would found a new cluster" }}
            {{- else if not (kindIs "invalid" $value) }}
            {{- /* Without toJson, a large number would be written as 8e+09. */}}
            - {{ printf "--%s=%s" $flag (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.zookeeper.enabled }}
            - --zookeeper-listen=0.0.0.0:2181
            {{- end }}
          # A member that joins or reads a long log needs time before it answers.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          {{- end }}
          envFrom:
            - configMapRef:
                name: oarlock-first-start
                optional: true
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- $resources := .Values.resources | default dict }}
            {{- if and ($resources.requests).memory (not ($resources.limits).memory) (not (get (.Values.settings | default dict) "memory-limit-bytes")) }}
            # Without a limit, the member would plan with the node's memory, and be evicted for exceeding its request.
            - name: OARLOCK_MEMORY_LIMIT_BYTES
              valueFrom: {resourceFieldRef: {resource: requests.memory}}
            {{- end }}
            # For `kubectl exec oarlock-0 -- oarlock status`. The certificate need not be for 127.0.0.1.
            - {name: OARLOCK_ENDPOINTS, value: "{{ $address }}"}
            - {name: OARLOCK_CACERT, value: /etc/oarlock/tls/ca.crt}
            - {name: OARLOCK_CERT, value: "{{ $tls }}.crt"}
            - {name: OARLOCK_CERT_KEY, value: "{{ $tls }}.key"}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            {{- if .Values.zookeeper.enabled }}
            - {name: zookeeper, containerPort: 2181}
            {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/oarlock}
            # The whole Secret: Kubernetes never renews files that are mounted with subPath.
            - {name: tls, mountPath: /etc/oarlock/tls, readOnly: true}
            - {name: invitations, mountPath: /etc/oarlock/invitations, readOnly: true}
            # For commands such as `oarlock snapshot check`. No sizeLimit, because exceeding it would evict the member.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tls
          secret: {secretName: oarlock-tls, defaultMode: 0440}
        - name: invitations
          secret: {secretName: oarlock-invitations, defaultMode: 0440, optional: true}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "oarlock.claim" .Values.storage | nindent 8 }}

{{- define "oarlock.memberArgs" -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/oarlock/data
# A member without data takes its invitation if there is one, and else the list in first-start.yaml. With
# neither, it does not start.
- --join-token-file=/etc/oarlock/invitations/$(POD_NAME)
# 0.0.0.0 includes IPv6.
- --listen-client-urls=https://0.0.0.0:2379
- --advertise-client-urls={{ .address }}
- --listen-peer-urls=https://0.0.0.0:2380
- --initial-advertise-peer-urls=https://$(POD_NAME).members:2380
- --listen-metrics-urls=http://0.0.0.0:2381
- --cert-file={{ .tls }}.crt
- --key-file={{ .tls }}.key
- --trusted-ca-file=/etc/oarlock/tls/ca.crt
- --client-cert-auth
- --peer-cert-file={{ .tls }}.crt
- --peer-key-file={{ .tls }}.key
- --peer-trusted-ca-file=/etc/oarlock/tls/ca.crt
{{- end }}
