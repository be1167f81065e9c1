# What a hub applies when it starts.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sites.fleet.cairn-os.io
spec:
  group: fleet.cairn-os.io
  scope: Namespaced
  names: {kind: Site, listKind: SiteList, plural: sites, singular: site}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Since, type: date, jsonPath: .status.since, description: "when the site came online or went offline"}
    - {name: Problem, type: string, jsonPath: .status.problem}
    - {name: Versions, type: string, jsonPath: .status.versions}
    - {name: Backup, type: date, jsonPath: .status.lastBackup}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp, priority: 1}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          A cluster that may connect to this hub. Its name and its key are unique among all namespaces; the hub ignores a Site that
          takes those of another. Deleting it ends the cluster's access.
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
          spec:
            type: object
            properties:
              key:
                type: string
                pattern: '^[0-9a-f]{64}$'
                description: The SHA-256 of the cluster's public key. It is absent until a token for this name has been used.
          status:
            type: object
            description: What the hub knows. An offline site keeps its last report.
            x-kubernetes-map-type: atomic # so managedFields have one line for it
            x-kubernetes-preserve-unknown-fields: true
            properties:
              state: {type: string, description: "Healthy, Unhealthy, Offline or NeverSeen."}
              since: {type: string, format: date-time, description: When the site came online or went offline.}
              problem: {type: string, description: The code of the first problem.}
              versions: {type: string, description: The versions of the machines.}
              lastBackup: {type: string, format: date-time, description: When the newest backup of a server arrived.}
              key: {type: string, description: The key that this status is about.}
---
# A RoleBinding gives this role or the next for one namespace. No role may write a status: that records who had a key first.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-view"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-edit"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch, create, update, patch, delete]}
---
# A site that waits is in no namespace, so this role needs a ClusterRoleBinding. Its holder approves into the namespaces that it may edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-approve"}
rules:
- {apiGroups: [hub.cairn-os.io], resources: [applicants], verbs: [list]}
- {apiGroups: [hub.cairn-os.io], resources: [approvals], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-admin"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [hub.cairn-os.io], resources: [applicants], verbs: [list]}
- {apiGroups: [hub.cairn-os.io], resources: [approvals], verbs: [create]}
- {apiGroups: [hub.cairn-os.io], resources: [tokens], verbs: [list, create, delete]}
---
# Its holder gets the metrics of the Sites that it may list, and the number of sites that wait.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-metrics"}
rules:
- {apiGroups: [hub.cairn-os.io], resources: [metrics], verbs: [list]}
---
# Everybody may ask for the summaries and the page, and gets the Sites that they may list.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-summaries"}
rules:
- {apiGroups: [hub.cairn-os.io], resources: [summaries, page], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "cairn:fleet-summaries"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "cairn:fleet-summaries"}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:authenticated"}
---
# These three give a level at the sites of a namespace, or at all. Kubernetes checks the request's verb, and the hub the level's.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:site-view"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/exec], verbs: [get, create, view]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/proxy], verbs: [get, create, update, patch, delete, view]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:site-operate"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/exec], verbs: [get, create, operate]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/proxy], verbs: [get, create, update, patch, delete, operate]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:site-admin"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/exec], verbs: [get, create, admin]}
- {apiGroups: [hub.cairn-os.io], resources: [sites/proxy], verbs: [get, create, update, patch, delete, admin]}
