{{- include "annulus-operator.prepare" . -}}
{{- if .Values.deletionProtection.enabled -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "annulus-operator.clusterName" . }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [annulus.dev]
      apiVersions: [v1alpha1]
      operations: [DELETE]
      resources: [storageclusters]
  validations:
  # Deleting a namespace always deletes its pods and volumes. Rejecting the request would save no data and would block
  # the deletion.
  - expression: >-
      !oldObject.?spec.?deletionProtection.orValue(false)
      || namespaceObject.metadata.?deletionTimestamp.hasValue()
    reason: Forbidden
    # The name is taken from the object, because a request to delete a collection has no name.
    messageExpression: >-
      'StorageCluster ' + oldObject.metadata.namespace + '/' + oldObject.metadata.name
      + ' is protected from deletion. To delete it, first run: kubectl patch storagecluster '
      + oldObject.metadata.name + ' --namespace ' + oldObject.metadata.namespace
      + ' --type merge --patch \'{"spec":{"deletionProtection":false}}\''
    message: the StorageCluster is protected from deletion; to delete it, first set spec.deletionProtection to false
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "annulus-operator.clusterName" . }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  policyName: {{ include "annulus-operator.clusterName" . }}
  validationActions: [Deny]
  {{- with .Values.namespaces }}
  matchResources:
    namespaceSelector:
      matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: In
        values:
          {{- toYaml . | nindent 10 }}
  {{- end }}
{{- end }}
