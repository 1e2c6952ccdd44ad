{{- if .Values.admissionPolicy.enabled }}
{{- /* A manifest from before the adoption would silently end the protection of a Service's
clients. A change by hand passes, so that a user can leave MetaMaster. */}}
{{- $name := printf "%s-services.%s" (include "metamaster.fullname" .) .Release.Namespace }}
{{- $advice := "update your manifest, or if you intend the change or have deleted the MetaMasterCluster, first make it with `kubectl edit service`" }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [services]
  matchConditions:
    - name: leads-to-a-primary
      expression: >-
        oldObject.spec.?selector[?'metamaster.io/serving'].hasValue() ||
        (!has(oldObject.spec.selector) && oldObject.metadata.?annotations[?'metamaster.io/aliased'].hasValue())
    - name: may-keep-its-pods
      expression: >-
        has(object.spec.selector) && object.spec.selector.all(key,
        oldObject.spec.?selector[?key].orValue(object.spec.selector[key]) == object.spec.selector[key])
    - name: from-a-manifest
      expression: "!(request.options.?fieldManager.orValue('') in ['metamaster-operator', 'kubectl-edit', 'kubectl-patch'])"
  variables:
    - name: proxyPorts
      expression: {{ concat (untilStep 8402 8412 1) (untilStep 28412 28914 1) | toJson | quote }}
    - name: protected
      expression: oldObject.spec.?ports.orValue([]).filter(p, p.targetPort in variables.proxyPorts)
  # After the default reason, Invalid, `kubectl apply --force` would delete and create the Service.
  validations:
    - expression: >-
        object.spec.?ports.orValue([]).all(p,
        p.protocol != 'TCP' || p.targetPort in variables.proxyPorts ||
        !variables.protected.exists(old, old.port == p.port || old.?name == p.?name))
      reason: Forbidden
      message: this targetPort would bypass the sidecar, so a failover could lose acknowledged writes; {{ $advice }}
    - expression: "'metamaster.io/serving' in object.spec.selector"
      reason: Forbidden
      message: without metamaster.io/serving, the selector would also lead to standbys; {{ $advice }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
