# What arm64 and armv7 add to ../root.yaml: Wi-Fi.

packages:
  - wpasupplicant
  - wireless-regdb     # which channels a country allows
  - firmware-brcm80211 # the Raspberry Pi's radios

without:
  - readline-common

remove:
  - etc/ifplugd
  - etc/network
  - etc/wpa_supplicant
  - usr/lib/NetworkManager
  - usr/lib/pm-utils
  - usr/sbin/wpa_action
  - usr/share/dbus-1
  # What stays is for the chips 43430 and 43455.
  - usr/lib/firmware/brcm/bcm*
  - usr/lib/firmware/*/*fmac43[^4]*
  - usr/lib/firmware/*/*fmac5*
  - usr/lib/firmware/brcm/*43430a0*

links:
  usr/lib/firmware/regulatory.db: regulatory.db-upstream
