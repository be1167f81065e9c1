# What amd64 adds to ../root.yaml.

packages:
  - firmware-iwlwifi # Intel's radios

remove:
  - usr/lib/*-linux-*/libmvec.so.* # 1 MB that no program links
  - usr/lib/firmware/intel         # Bluetooth
  - usr/lib/firmware/iwlwifi-*
  - usr/lib/firmware/rtw88/*

keep:
  - usr/lib/ipxe/snponly.efi
  - usr/lib/ipxe/undionly.kpxe
  # Each of Intel's adds half a megabyte to the image, so only those of common mini PCs are here.
  # If an update drops the version that is named, the image gets all other versions of that file.
  - usr/lib/firmware/iwlwifi-7265D-29.ucode            # 3165, 7265
  - usr/lib/firmware/iwlwifi-3168-29.ucode
  - usr/lib/firmware/iwlwifi-8265-36.ucode
  - usr/lib/firmware/iwlwifi-9000-pu-b0-jf-b0-46.ucode # 9461, 9462 and 9560 beside Gemini Lake
  - usr/lib/firmware/iwlwifi-cc-a0-77.ucode            # AX200
  - usr/lib/firmware/iwlwifi-so-a0-hr-b0-89.ucode      # AX101 and AX201 beside the N100
  - usr/lib/firmware/iwlwifi-ty-a0-gf-a0-89.ucode      # AX210
  - usr/lib/firmware/iwlwifi-ty-a0-gf-a0.pnvm
  - usr/lib/firmware/rtw88/rtw8821c_fw.bin
  - usr/lib/firmware/rtw88/rtw8822b_fw.bin
  - usr/lib/firmware/rtw88/rtw8822c_fw.bin
  - usr/lib/firmware/rtw88/rtw8822c_wow_fw.bin
