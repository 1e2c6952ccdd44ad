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
    # A mutating webhook may change the spec in any update, even in one that removes a finalizer.
    # Kubernetes updates managedFields before it calls webhooks, so they show what the client changed:
    # a field gets another owner, or its owner's entry gets a new time.
    {{- range $variable, $object := dict "oldSpecOwners" "oldObject" "newSpecOwners" "object" }}
    - name: {{ $variable }}
      expression: >-
        dyn({{ $object }}.metadata).?managedFields.orValue([])
        .filter(entry, 'f:spec' in entry.fieldsV1)
        .map(entry, [dyn(entry.?time.orValue('')), dyn(entry.fieldsV1['f:spec'])])
    {{- end }}
    - name: clientKeepsSpec
      expression: >-
        request.kind.kind == 'StatefulSet' && size(variables.oldSpecOwners) > 0 &&
        variables.newSpecOwners == variables.oldSpecOwners
  validations:
    - expression: variables.clientKeepsSpec || object.spec.?replicas.orValue(0) == oldObject.spec.?replicas.orValue(0)
      messageExpression: >-
        'a MetaMasterCluster owns this StatefulSet; run: kubectl scale mmc ' + variables.target + ' --replicas=' + string(object.spec.?replicas.orValue(0))
    - expression: variables.clientKeepsSpec || object.spec == oldObject.spec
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
