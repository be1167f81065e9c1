# What amd64 adds to ../root.yaml.

remove:
  - usr/lib/*-linux-*/libmvec.so.* # 1 MB that no program links
