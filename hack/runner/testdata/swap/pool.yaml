apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: shop, namespace: metallb-system}
spec: {addresses: [10.88.0.165-10.88.0.166]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: shop, namespace: metallb-system}
