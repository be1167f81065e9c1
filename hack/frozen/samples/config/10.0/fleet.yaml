cairn:
  hub:
    port: 8443
  fleet:
    url: https://hub.example.com:8443
    token: K105f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b::q7w2ke:mq5sltb4vnc2kr7pxw2mq5sltb4vnc2k
    allow: view
    signers:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIErxru/WuVbx6B97wBqyJUVytlRHXXxGQ8GCMYvgg5wR
