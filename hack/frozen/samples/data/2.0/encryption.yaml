apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - secretbox:
      keys:
      - name: key-1799358256
        secret: 7kkZDzOuXA0hcTvFrzX6/jyplrEiRCbhDp9l9yjsDyk=
  - identity: {}
