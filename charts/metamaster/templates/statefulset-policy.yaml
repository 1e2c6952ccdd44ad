{{- if .Values.admissionPolicy.enabled }}
{{- /* The operator would silently undo such a change. This guards against habits, not attackers: the field manager also lets the operators of other releases pass. */}}
{{- $name := printf "%s-statefulsets.%s" (include "metamaster.fullname" .) .Release.Namespace }}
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
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
  matchConditions:
    - name: of-a-cluster
      expression: >-
        request.kind.kind == 'Scale' ? dyn(oldObject).status.?selector.orValue('') == 'metamaster.io/cluster=' + request.name
        : oldObject.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'MetaMasterCluster')
    - name: not-the-operator
      expression: request.options.?fieldManager.orValue('') != 'metamaster-operator'
  variables:
    - name: target
      expression: request.name + ' -n ' + request.namespace
  validations:
    - expression: object.spec.?replicas.orValue(0) == oldObject.spec.?replicas.orValue(0)
      messageExpression: >-
        'a MetaMasterCluster owns this StatefulSet; run: kubectl scale mmc ' + variables.target + ' --replicas=' + string(object.spec.?replicas.orValue(0))
    - expression: object.spec == oldObject.spec
      messageExpression: >-
        'a MetaMasterCluster owns this StatefulSet; to restart it, run: kubectl metamaster restart ' + variables.target + '; to change it, run: kubectl edit mmc ' + variables.target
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
