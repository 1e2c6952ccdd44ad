{{- if .Values.podMonitor.enabled }}
{{- $name := include "metamaster.fullname" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "metamaster.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.podMonitor.interval }}
      # Metrics about a MetaMasterCluster keep the namespace of that cluster.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-members
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespace }}
    matchNames: [{{ .Values.watchNamespace | quote }}]
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions:
      - key: metamaster.io/cluster
        operator: Exists
  podMetricsEndpoints:
    - port: metamaster
      interval: {{ .Values.podMonitor.interval }}
      relabelings:
        # The alerts and the dashboard group by this label.
        - sourceLabels: ["__meta_kubernetes_pod_label_metamaster_io_cluster"]
          targetLabel: metamaster_cluster
        {{- if .Values.tls.secretName }}
        # Members with spec.sidecar.tls serve HTTPS, and their certificate has the pod's DNS name.
        - sourceLabels: ["__meta_kubernetes_pod_annotation_metamaster_io_scheme"]
          regex: (https)
          targetLabel: __scheme__
        # That name contains the headless Service, which is named after the cluster unless the pod
        # says otherwise, as in an adopted cluster.
        - sourceLabels: ["__meta_kubernetes_pod_label_metamaster_io_cluster"]
          targetLabel: __tmp_subdomain
        - sourceLabels: ["__meta_kubernetes_pod_annotation_metamaster_io_subdomain"]
          regex: (.+)
          targetLabel: __tmp_subdomain
        - sourceLabels:
            - __meta_kubernetes_pod_annotation_metamaster_io_scheme
            - __meta_kubernetes_pod_name
            - __tmp_subdomain
            - __meta_kubernetes_namespace
          regex: https;(.+);(.+);(.+)
          replacement: $1.$2.$3.svc:8400
          targetLabel: __address__
        {{- end }}
      {{- with .Values.tls.secretName }}
      tlsConfig:
        ca:
          secret: {name: {{ . }}, key: ca.crt}
        cert:
          secret: {name: {{ . }}, key: tls.crt}
        keySecret: {name: {{ . }}, key: tls.key}
      {{- end }}
{{- end }}
