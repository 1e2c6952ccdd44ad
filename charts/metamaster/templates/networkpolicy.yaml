{{- if .Values.networkPolicy.enabled }}
{{- $metricsFrom := .Values.networkPolicy.metricsFrom }}
{{- $clientsFrom := .Values.networkPolicy.clientsFrom }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "metamaster.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "metamaster.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  {{- if $metricsFrom }}
  ingress:
    - from:
        {{- toYaml $metricsFrom | nindent 8 }}
      ports:
        - port: 8080
  {{- end }}
{{- range default (list .Values.watchNamespace | compact) .Values.networkPolicy.memberNamespaces }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "metamaster.fullname" $ }}-members
  namespace: {{ . }}
  labels:
    {{- include "metamaster.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchExpressions:
      - key: metamaster.io/cluster
        operator: Exists
  policyTypes: [Ingress]
  ingress:
    # The sidecar's status and metrics.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ $.Release.Namespace }}
          podSelector:
            matchLabels:
              {{- include "metamaster.selector" $ | nindent 14 }}
        {{- with $metricsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - port: 8400
    # Standbys connect to the primary, so that one can be its successor.
    - from:
        - podSelector:
            matchExpressions:
              - key: metamaster.io/cluster
                operator: Exists
      ports:
        - port: 8399
    {{- if not (kindIs "slice" $clientsFrom) }}
    {{- fail "networkPolicy.clientsFrom is required, because the members' NetworkPolicy blocks all other clients of your masters. List those clients as in a NetworkPolicy's `from`, or set it to [] if your own NetworkPolicies admit them." }}
    {{- end }}
    {{- with $clientsFrom }}
    # The master, also through the sidecar with `durability: OnReply`.
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: 1
          endPort: 8398
        - port: 8402
          endPort: 65535
        - protocol: UDP
          port: 1
          endPort: 65535
    {{- end }}
{{- end }}
{{- end }}
