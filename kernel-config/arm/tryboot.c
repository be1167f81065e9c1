// SPDX-License-Identifier: GPL-2.0-only
/*
 * Loading this module makes a Raspberry Pi read tryboot.txt in place of
 * config.txt at its next restart, once. A power cut cancels the request.
 * Mainline Linux gives programs no other way to ask the firmware for that.
 */
#include <linux/module.h>
#include <linux/of.h>
#include <soc/bcm2835/raspberrypi-firmware.h>

#define SET_REBOOT_FLAGS 0x00038064
#define TRYBOOT 1

static int __init tryboot_init(void)
{
	struct device_node *node = rpi_firmware_find_node();
	struct rpi_firmware *firmware = node ? rpi_firmware_get(node) : NULL;
	u32 flags = TRYBOOT;
	int err;

	of_node_put(node);
	if (!firmware)
		return -ENODEV;
	err = rpi_firmware_property(firmware, SET_REBOOT_FLAGS, &flags, sizeof(flags));
	rpi_firmware_put(firmware);
	return err;
}
module_init(tryboot_init);

MODULE_DESCRIPTION("Asks a Raspberry Pi for one boot by tryboot.txt");
MODULE_LICENSE("GPL");
