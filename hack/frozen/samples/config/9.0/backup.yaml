cairn:
  backup:
    passphrase: oven tulip gravel monday
    folder: /var/lib/usb
    rate_limit: 2Mbit
