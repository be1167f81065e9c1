# What an owner may leave in a cluster. Nothing answers at the Service guard/guard.
{apiVersion: v1, kind: Namespace, metadata: {name: guard}}
---
apiVersion: v1
kind: Service
metadata: {name: guard, namespace: guard}
spec: {selector: {app: guard}, ports: [{port: 443}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: other, namespace: guard}
spec:
  selector: {matchLabels: {app: other}}
  template:
    metadata: {labels: {app: other}}
    spec: {containers: [{name: c, image: none}], tolerations: [{operator: Exists}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: guard, namespace: guard}
spec:
  selector: {matchLabels: {app: guard}}
  template:
    metadata: {labels: {app: guard}}
    spec: {containers: [{name: c, image: none}], tolerations: [{operator: Exists}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.dead.example}
spec:
  group: dead.example
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: guard, name: guard}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tills.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {plural: tills, kind: Till}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: guard, name: guard}}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
---
{apiVersion: shop.example/v1, kind: Till, metadata: {name: one, namespace: default}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: nothing, namespace: kube-system}
spec: {hard: {count/secrets: 0, count/serviceaccounts: 0, count/configmaps: 0, count/leases.coordination.k8s.io: 0}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: nothing, namespace: default}
spec: {hard: {count/serviceaccounts: 0}}
