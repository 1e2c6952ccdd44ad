{{- if .Values.prometheusRule.enabled }}
{{- $base := .Values.prometheusRule.runbookBaseUrl }}
{{- $disabled := .Values.prometheusRule.disabled }}
{{- $known := list }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "metamaster.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- range (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- $known = append $known .alert }}
        {{- if not (has .alert $disabled) }}
        - alert: {{ .alert }}
          expr: {{ .expr | quote }}
          for: {{ .for }}
          labels:
            severity: {{ .severity }}
          annotations:
            summary: {{ .summary | quote }}
            description: {{ .description | quote }}
            {{- if $base }}
            runbook_url: {{ printf "%s#%s" $base (lower .alert) | quote }}
            {{- else }}
            runbook: {{ printf "docs/runbooks/README.md#%s" (lower .alert) | quote }}
            {{- end }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- range $disabled }}
{{- if not (has . $known) }}
{{- fail (printf "prometheusRule.disabled: there is no alert %s. The alerts are: %s" . (join ", " $known)) }}
{{- end }}
{{- end }}
{{- end }}
