package exporter

import "github.com/prometheus/client_golang/prometheus"

func metric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

// The metrics. People's rules and dashboards depend on names and labels, so they are never renamed.
var (
	metricSuccess  = metric("cairn_collector_success", "1 if this part of the machine's metrics was read, 0 if not.", "collector")
	metricRelease  = metric("cairn_release_info", "The running release; always 1.", "version", "kubernetes", "kernel")
	metricHealthy  = metric("cairn_machine_healthy", "1 if cairnctl status finds nothing wrong; 0 if it does, or has no answer.")
	metricProblems = metric("cairn_problems", "How many problems with this code cairnctl status lists.", "code", "severity")

	metricTrial      = metric("cairn_upgrade_trial", "1 while the running release is on trial.")
	metricRolledBack = metric("cairn_upgrade_rolled_back", "1 if the machine rolled back from the last release that it tried.", "version", "reason")
	metricStalled    = metric("cairn_upgrade_stalled", "1 if an upgrade has stopped with an error before its trial.")

	metricTime    = metric("cairn_time_seconds", "The machine's clock, in seconds since 1970.")
	metricSyncAge = metric("cairn_clock_sync_age_seconds", "Time since a time server set the clock; +Inf if none has since cairnd started.")

	metricExpiry   = metric("cairn_certificate_expiry_seconds", "When the certificate of that file ends, in seconds since 1970.", "name", "type")
	metricLifetime = metric("cairn_certificate_lifetime_seconds", "How long the certificate of that file is valid in all.", "name", "type")

	metricBackupAge = metric("cairn_backup_age_seconds", "Age of the last backup that left the machine; +Inf if none has.")

	metricWritten       = metric("cairn_disk_written_bytes_total", "Bytes written to the machine's disks since it started.", "process")
	metricDeviceWritten = metric("cairn_disk_device_written_bytes_total", "Bytes written to this disk since the machine started.", "device")
	metricSize          = metric("cairn_disk_size_bytes", "The size of this disk.", "device")
	metricWearKnown     = metric("cairn_disk_wear_known", "1 if this disk tells its wear, 0 if not.", "device")
	metricWear          = metric("cairn_disk_wear_ratio", "How much of its rated life this disk has used; can exceed 1.", "device")
	metricReserveLow    = metric("cairn_disk_reserve_low", "1 if this disk has used up most of its spare blocks.", "device")
	metricDataDiskError = metric("cairn_data_disk_error", "1 if cairnctl status shows an error of the data disk.")
)
