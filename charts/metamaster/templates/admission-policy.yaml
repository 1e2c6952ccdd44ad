{{- if .Values.admissionPolicy.enabled }}
{{- /* RBAC can't limit a verb to the objects of our clusters, so this does. e2e/chart/rights.kube.test.ts has a case for each rule. */}}
{{- $fullname := include "metamaster.fullname" . }}
{{- $name := printf "%s.%s" $fullname .Release.Namespace }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "metamaster.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: ["", apps, batch, policy, rbac.authorization.k8s.io, coordination.k8s.io, discovery.k8s.io, metamaster.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: ["*", pods/status]
    excludeResourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [events]
  matchConditions:
    - name: operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "metamaster.serviceAccount" . }}'
    - name: not-its-own-lease
      expression: "!(request.kind.kind == 'Lease' && request.namespace == '{{ .Release.Namespace }}' && request.name == '{{ $fullname }}')"
  variables:
    - name: kind
      expression: request.kind.kind
    # The kind of an object that is created or updated.
    - name: written
      expression: "request.operation == 'DELETE' ? '' : variables.kind"
    - name: versions
      expression: "[object, oldObject].filter(o, o != null)"
    - name: cluster
      expression: variables.versions[0].metadata.?labels[?'metamaster.io/cluster'].orValue('')
    - name: objectName
      expression: variables.versions[0].metadata.name
    # Of a ClusterRoleBinding: the namespace of its cluster.
    - name: space
      expression: "variables.kind == 'ClusterRoleBinding' ? (variables.objectName + ':').split(':')[1] : request.namespace"
    - name: spaceLabels
      expression: "variables.kind == 'ClusterRoleBinding' || !has(namespaceObject.metadata.labels) ? {} : namespaceObject.metadata.labels"
    - name: startsPods
      expression: variables.written in ['StatefulSet', 'CronJob', 'Job']
    - name: workload
      expression: "variables.kind == 'CronJob' ? object.spec.jobTemplate.spec : object.spec"
    - name: pod
      expression: variables.workload.template.spec
  validations:
    - expression: variables.kind != 'MetaMasterCluster' || (request.operation == 'UPDATE' && object.metadata.generation == oldObject.metadata.generation)
      message: the operator may not change the spec of a MetaMasterCluster
    - expression: variables.kind == 'MetaMasterCluster' || !variables.space.startsWith('kube-')
      message: the operator may not write to the namespaces of Kubernetes; create the cluster in another namespace
    {{- range $key, $value := .Values.admissionPolicy.namespaceLabels }}
    - expression: variables.kind in ['MetaMasterCluster', 'ClusterRoleBinding'] || variables.spaceLabels[?'{{ $key }}'] == optional.of('{{ $value }}')
      message: the operator may write only to namespaces with the label {{ $key }}={{ $value }}; ask an administrator to add it
    {{- end }}
    - expression: >-
        variables.kind == 'MetaMasterCluster' || (variables.cluster != '' &&
        variables.versions.all(o, o.metadata.?labels[?'metamaster.io/cluster'].orValue('') == variables.cluster) &&
        (variables.kind == 'ClusterRoleBinding'
        ? variables.objectName == 'metamaster:' + variables.space + ':' + variables.cluster
        : variables.kind == 'PersistentVolumeClaim' && request.operation != 'CREATE'
        ? variables.objectName.matches('-' + variables.cluster + '-[0-9]+$')
        : (variables.objectName + '-').startsWith(variables.cluster + '-')))
      message: the operator may write only objects that are named after a cluster and have its label metamaster.io/cluster
    - expression: >-
        !(variables.written in ['Pod', 'PersistentVolumeClaim']) || request.operation == 'UPDATE' || request.dryRun
      message: the operator may create pods and volume claims only as a dry run
    - expression: >-
        variables.written != 'Pod' || request.operation == 'CREATE' || (object.spec == oldObject.spec && object.status == oldObject.status)
      message: the operator may change only the metadata of a pod
    - expression: >-
        variables.written != 'Service' || (object.spec.type != 'ExternalName' &&
        object.spec.?externalIPs.orValue([]).all(ip, oldObject != null && ip in oldObject.spec.?externalIPs.orValue([])) &&
        object.spec.?selector[?'metamaster.io/cluster'].orValue('') == variables.cluster)
      message: a Service of the operator must select the pods of its cluster, and may have neither externalIPs nor the type ExternalName
    # kube-proxy ignores a slice with the label headless, so such a slice only adds DNS records.
    - expression: >-
        variables.kind != 'EndpointSlice' || variables.versions.all(o,
        'service.kubernetes.io/headless' in o.metadata.labels &&
        o.metadata.labels[?'endpointslice.kubernetes.io/managed-by'] == optional.of('metamaster.io'))
      message: the operator may write only its own EndpointSlices, which must be those of a headless Service
    - expression: >-
        !(variables.written in ['StatefulSet', 'PodDisruptionBudget']) ||
        object.spec.?selector.?matchLabels[?'metamaster.io/cluster'].orValue('') == variables.cluster
      message: the operator may select only the pods of the object's cluster
    # A Job with a selector of its own could adopt and delete other pods.
    - expression: >-
        !(variables.written in ['CronJob', 'Job']) || (!variables.workload.?manualSelector.orValue(false) &&
        !variables.workload.template.?metadata.?labels[?'metamaster.io/cluster'].hasValue())
      message: the pods of a Job of the operator may not look like members, and the Job may not choose its selector
    # This policy doesn't apply to the members, so the operator must not pass its own permissions on.
    - expression: >-
        variables.written != 'Role' || object.rules == null || object.rules.all(rule,
        (size(rule.?resourceNames.orValue([])) > 0 && (
        (rule.resources == ['leases'] && rule.resourceNames == [variables.cluster]) ||
        (rule.resources == ['namespaces'] && rule.verbs == ['get']) ||
        (rule.resourceNames.all(name, name.startsWith(variables.cluster + '-')) && (
        rule.resources == ['pods/status'] ||
        (rule.resources == ['pods'] && rule.verbs.all(verb, verb in ['get', 'watch', 'delete'])))))))
      message: a Role of the operator may grant only what a member needs
    - expression: >-
        !(variables.written in ['RoleBinding', 'ClusterRoleBinding']) ||
        (object.roleRef.kind + ' ' + object.roleRef.name == (variables.written == 'RoleBinding' ? 'Role ' + variables.cluster : 'ClusterRole metamaster-member') &&
        object.?subjects.orValue([]).all(s, s.kind == 'ServiceAccount' && s.?namespace.orValue(variables.space) == variables.space))
      message: the operator may bind only a member's roles, and only to ServiceAccounts of the cluster's namespace
    # A drill needs NET_ADMIN to take down the interfaces of its own pod.
    - expression: >-
        !variables.startsPods || variables.spaceLabels[?'metamaster.io/host-access'] == optional.of('true') || (
        !variables.pod.?hostNetwork.orValue(false) && !variables.pod.?hostPID.orValue(false) && !variables.pod.?hostIPC.orValue(false) &&
        !variables.pod.?securityContext.?windowsOptions.?hostProcess.orValue(false) &&
        variables.pod.?volumes.orValue([]).all(v, !has(v.hostPath)) &&
        (variables.pod.containers + variables.pod.?initContainers.orValue([])).all(c,
        !c.?securityContext.?privileged.orValue(false) &&
        c.?securityContext.?capabilities.?add.orValue([]).all(name, name in [
        'AUDIT_WRITE', 'CHOWN', 'DAC_OVERRIDE', 'FOWNER', 'FSETID', 'IPC_LOCK', 'KILL', 'MKNOD', 'NET_BIND_SERVICE',
        'SETFCAP', 'SETGID', 'SETPCAP', 'SETUID', 'SYS_CHROOT', 'SYS_NICE', 'SYS_PTRACE', 'SYS_RESOURCE'] ||
        (name == 'NET_ADMIN' && variables.kind != 'StatefulSet' && c.name == 'metamaster-isolate' &&
        c.?command.orValue([]) == ['/app/dist/sidecar/app/cut-network']))))
      message: privileged containers, hostPath, the node's namespaces and capabilities such as SYS_ADMIN need the label metamaster.io/host-access=true on the namespace; ask an administrator to add it
    {{- range list "secrets//get" "secrets//list" "pods//create" "clusterrolebindings/rbac.authorization.k8s.io/create" }}
    {{- $check := splitList "/" . }}
    - expression: >-
        !variables.startsPods ||
        !authorizer.serviceAccount(request.namespace, variables.pod.?serviceAccountName.orValue('default'))
        .group('{{ index $check 1 }}').resource('{{ index $check 0 }}').check('{{ index $check 2 }}').allowed()
      message: the pods' ServiceAccount may {{ index $check 2 }} {{ index $check 0 }} in the whole Kubernetes cluster; use one with fewer permissions
    {{- end }}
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
