{{- if .Values.certManager.enabled }}
{{- $_ := required "certManager.issuerRef.name must name your issuer" .Values.certManager.issuerRef.name -}}
# One certificate for all members, which read the renewed files without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: oarlock
spec:
  secretName: oarlock-tls
  commonName: oarlock-member
  dnsNames:
    # The names of all possible pods, so that a new one need not wait for a new certificate. *.members is not valid.
    {{- range until 9 }}
    - oarlock-{{ . }}.members
    {{- end }}
    {{- range list "svc" (printf "svc.%s" (.Values.certManager.clusterDomain | default "cluster.local")) }}
    - "*.members.{{ $.Release.Namespace }}.{{ . }}"
    - oarlock.{{ $.Release.Namespace }}.{{ . }}
    {{- end }}
  usages: [digital signature, server auth, client auth]
  issuerRef:
    {{- toYaml .Values.certManager.issuerRef | nindent 4 }}
{{- if .Values.archiver.enabled }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: oarlock-archiver
spec:
  secretName: oarlock-archiver-tls
  commonName: archiver
  usages: [digital signature, client auth]
  issuerRef:
    {{- toYaml .Values.certManager.issuerRef | nindent 4 }}
{{- end }}
{{- end }}
