# The application in the Git repository of TestNativeFlux and TestNativeRancherFleet.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: till
  namespace: default
spec:
  selector:
    matchLabels: {app: till}
  template:
    metadata:
      labels: {app: till}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: till
        image: shop/till:1
