cairn:
  data_sources:
    - cdrom
  cluster:
    unique_name: true
  network:
    ca_certs:
      - |
        -----BEGIN CERTIFICATE-----
        MIIBijCCATCgAwIBAgIQBlnrc4RxvqVhSC7rpZssFjAKBggqhkjOPQQDAjAlMSMw
        IQYDVQQDDBpjYWlybi1zZXJ2ZXItY2FAMTc5OTM5NTAzNjAeFw0yNzAxMDcwNzU3
        MTZaFw0zNzAxMDUwNzU3MTZaMCUxIzAhBgNVBAMMGmNhaXJuLXNlcnZlci1jYUAx
        Nzk5Mzk1MDM2MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEviL6mtVNYVhCfiDE
        eEctaSkVSoRNMnMbGq4ak2VWMpAZEfcKV4iHbh9L/+TsmgbXfdtV+fbxB6lffCD8
        ZObGNKNCMEAwDgYDVR0PAQH/BAQDAgGGMA8GA1UdEwEB/wQFMAMBAf8wHQYDVR0O
        BBYEFNiZy/R2iPLHhxwAMyNaNFf8vpblMAoGCCqGSM49BAMCA0gAMEUCIG2KFxXM
        pVg68Cd5mGOHOhVlJPXA8l/Ck/kinHv/IXkdAiEAqVauX+zn2+mlE8mHerdqs+Zz
        ZCp4sDPKN+Qv4ae2lDQ=
        -----END CERTIFICATE-----
  backup:
    schedule: 0 3 * * *
    recipients:
      - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t till@store
    folder: /var/lib/backups
  install:
    device: /dev/sda
    silent: true
    erase: true
    config_url: https://example.com/config.yaml
    power_off: true
