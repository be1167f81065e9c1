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
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: rollouts.fleet.cairn-os.io
spec:
  group: fleet.cairn-os.io
  scope: Namespaced
  names: {kind: Rollout, listKind: RolloutList, plural: rollouts, singular: rollout}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Version, type: string, jsonPath: .spec.version}
    - {name: Bundle, type: string, jsonPath: .spec.bundle}
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Status, type: string, jsonPath: .status.summary}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          Brings sites to a release or a bundle, wave by wave, and stops at failures. One in kube-system selects among the Sites of all
          namespaces, and any other among those of its own.
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63}
          spec:
            type: object
            x-kubernetes-validations:
            - rule: has(self.version) || has(self.bundle)
              message: "needs version or bundle, or both"
            properties:
              selector:
                description: "The labels of its Sites. Default: all."
                type: object
                properties:
                  matchLabels: {type: object, maxProperties: 64, additionalProperties: {type: string, maxLength: 63}}
                  matchExpressions:
                    type: array
                    maxItems: 64
                    items:
                      type: object
                      required: [key, operator]
                      properties:
                        key: {type: string, maxLength: 317}
                        operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                        values: {type: array, maxItems: 1000, items: {type: string, maxLength: 63}}
              version:
                description: The release to run, such as 1.4.2. Each site gets it from its own cairn.upgrade.source.
                type: string
                maxLength: 64
                x-kubernetes-validations:
                - rule: self.matches('^(0|[1-9][0-9]*)[.](0|[1-9][0-9]*)[.](0|[1-9][0-9]*)(-[0-9A-Za-z-]+([.][0-9A-Za-z-]+)*)?$')
                  message: "must be a version such as 1.4.2, without a v before it"
              bundle:
                description: The name of a Bundle in this namespace. With a version, a site gets it after that.
                type: string
                maxLength: 63
                pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'
              downgrade:
                description: Also take back the sites that run a newer release. Without it they refuse.
                type: boolean
              waves:
                description: "The order of the sites. Each is in the first wave that it fits."
                type: array
                default: [{share: 1%}, {share: 10%}, {share: 100%}]
                minItems: 1
                maxItems: 20
                x-kubernetes-validations:
                - rule: size(self) > 0 && has(self[size(self)-1].share) && self[size(self)-1].share == '100%'
                  message: "the last wave must have the share 100%"
                - rule: self.exists_one(w, has(w.share) && w.share == '100%')
                  message: "exactly one wave must have the share 100%"
                items:
                  type: object
                  x-kubernetes-validations:
                  - rule: has(self.selector) != has(self.share)
                    message: "needs either selector or share"
                  properties:
                    selector:
                      description: The labels of the wave's Sites.
                      type: object
                      properties:
                        matchLabels: {type: object, maxProperties: 64, additionalProperties: {type: string, maxLength: 63}}
                        matchExpressions:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [key, operator]
                            properties:
                              key: {type: string, maxLength: 317}
                              operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                              values: {type: array, maxItems: 1000, items: {type: string, maxLength: 63}}
                    share:
                      description: A share of all the Rollout's sites, such as 10%. It includes the waves before.
                      type: string
                      maxLength: 4
                      x-kubernetes-validations:
                      - rule: self.matches('^([1-9][0-9]?|100)%$')
                        message: "must be a percentage from 1% to 100%"
              soak:
                description: The time from the end of a wave until the next one begins. A new error within it counts as a failure.
                type: string
                default: 1h
                maxLength: 16
                x-kubernetes-validations:
                - rule: self.matches('^([0-9]{1,4}[hms]){1,3}$')
                  message: "must be a time such as 24h, 30m or 0s"
              timeout:
                description: How long a wave waits for a site that is online and not done. It must span the sites' upgrade windows.
                type: string
                default: 48h
                maxLength: 16
                x-kubernetes-validations:
                - rule: self.matches('^([0-9]{1,4}[hms]){1,3}$') && duration(self) >= duration('1m')
                  message: "must be a time of at least 1m, such as 48h"
              maxFailed:
                description: How many sites may fail. One more stops the Rollout.
                type: integer
                minimum: 0
                maximum: 1000000
              pause:
                description: Take back the orders that have not begun.
                type: boolean
              attempt:
                description: Raise it to have the sites that failed try again.
                type: integer
                minimum: 0
                maximum: 1000000
          status:
            type: object
            default: {observedGeneration: -1} # GitOps engines take an object without a status for healthy
            x-kubernetes-map-type: atomic
            x-kubernetes-preserve-unknown-fields: true
            properties:
              observedGeneration: {type: integer, format: int64, description: "The generation of spec that this is about, -1 at first."}
              phase: {type: string, description: "Waiting, Running, Soaking, Paused, Stopped or Done."}
              summary: {type: string, description: "How far it is, and what it waits for."}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bundles.fleet.cairn-os.io
spec:
  group: fleet.cairn-os.io
  scope: Namespaced
  names: {kind: Bundle, listKind: BundleList, plural: bundles, singular: bundle}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        description: Signed manifests and machine configuration, as cairnctl fleet push makes them. A Rollout brings them to sites.
        required: [data]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63}
          data:
            type: object
            description: A head with the digests of the parts, its SSH signature, and the parts.
            x-kubernetes-validations:
            - rule: self == oldSelf
              message: "cannot be changed; push another bundle"
            properties:
              head: {type: string, format: byte, maxLength: 32768}
              signature: {type: string, format: byte, maxLength: 16384}
              manifests: {type: string, format: byte, maxLength: 1400000}
              servers: {type: string, format: byte, maxLength: 1400000}
              agents: {type: string, format: byte, maxLength: 1400000}
---
# A RoleBinding gives this role or the next for one namespace. No role may write a status: that records who had a key first.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-view"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites, rollouts], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-edit"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [fleet.cairn-os.io], resources: [rollouts], verbs: [get, list, watch]}
---
# In kube-system, this role is for the sites of all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "cairn:fleet-rollout"}
rules:
- {apiGroups: [fleet.cairn-os.io], resources: [sites], verbs: [get, list, watch]}
- {apiGroups: [fleet.cairn-os.io], resources: [rollouts], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [fleet.cairn-os.io], resources: [bundles], verbs: [get, list, watch, create, delete, deletecollection]}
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
- {apiGroups: [fleet.cairn-os.io], resources: [sites, rollouts], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [fleet.cairn-os.io], resources: [bundles], verbs: [get, list, watch, create, delete, deletecollection]}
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
