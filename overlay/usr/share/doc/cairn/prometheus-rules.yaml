# Alerting rules for Cairn. prometheus.md says how to use them.
#
# They work for one shop and for many. They expect the labels job="kubelet" and
# node, and at head office the label shop.
groups:
- name: cairn
  rules:

  # A shop without an uplink has no series at all, so this one remembers it for
  # 30 days.
  - record: shop:cairn_last_seen:timestamp
    expr: |
      max by (shop) (timestamp(up{job="kubelet", shop!=""}))
      or max by (shop) (last_over_time(shop:cairn_last_seen:timestamp[1d]))
        > time() - 30 * 86400

  - alert: CairnShopSilent
    expr: time() - shop:cairn_last_seen:timestamp > 15 * 60
    labels: {severity: critical}
    annotations:
      summary: A shop sends no metrics.
      description: >-
        {{ $labels.shop }} has sent nothing for {{ $value | humanizeDuration }}.
        Check its power, its uplink, its clock and its Prometheus.

  - alert: CairnMachineDown
    expr: max by (shop, node) (up{job="kubelet"}) == 0
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: A machine gives no metrics.
      description: >-
        The kubelet of {{ $labels.node }} does not answer, or no API server
        checks Prometheus's login. Check the machine's power and cable, then run
        `cairnctl status` there.

  - alert: CairnMachineUnhealthy
    expr: min by (shop, node) (cairn_machine_healthy) == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A machine is unhealthy.
      description: >-
        `cairnctl status` on {{ $labels.node }} says what is wrong and what to
        do.

  - alert: CairnCollectorFailed
    expr: min by (shop, node, collector) (cairn_collector_success) == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Some of a machine's metrics are missing.
      description: >-
        The collector {{ $labels.collector }} fails on {{ $labels.node }}, so
        the alerts that need it cannot fire. `cairnctl logs node` says why.

  - alert: CairnUpgradeRolledBack
    expr: max by (shop, node, version, reason) (cairn_upgrade_rolled_back) == 1
    labels: {severity: warning}
    annotations:
      summary: A machine rolled back from a release.
      description: >-
        {{ $labels.node }} rolled back from {{ $labels.version }}, with the
        reason "{{ $labels.reason }}". See `cairnctl upgrade history`.

  - alert: CairnUpgradeTrialTooLong
    expr: max by (shop, node) (cairn_upgrade_trial) == 1
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: A release stays on trial.
      description: >-
        The new release on {{ $labels.node }} has not passed its health checks
        for 30 minutes. See `cairnctl upgrade status`.

  - alert: CairnUpgradeStalled
    expr: max by (shop, node) (cairn_upgrade_stalled) == 1
    for: 6h
    labels: {severity: warning}
    annotations:
      summary: An upgrade has stopped with an error.
      description: >-
        {{ $labels.node }} has not got further with its upgrade for 6 hours. See
        `cairnctl upgrade status`.

  - alert: CairnReleasesDiffer
    expr: count by (shop) (group by (shop, version) (cairn_release_info)) > 1
    for: 2d
    labels: {severity: warning}
    annotations:
      summary: The machines of a shop run different releases.
      description: >-
        The machines have run {{ $value }} releases for two days. See
        `kubectl get upgrades`.

  # A store that does not answer counts as one without a leader.
  - alert: CairnStoreNoQuorum
    expr: |
      max by (shop) (
        cairn_store_has_leader
        or cairn_collector_success{collector="store"} == 0
      ) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The store has no quorum.
      description: >-
        No server's store has a leader. Pods keep running, but nothing in the
        cluster can change. Start the servers that are off, and see
        `cairnctl store status`.

  - alert: CairnStoreMemberOffline
    expr: max by (shop, name) (cairn_store_member_online) == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A member of the store is offline.
      description: >-
        The server or witness {{ $labels.name }} does not answer the store's
        leader. One more failure may cost the quorum. See
        `cairnctl store status`.

  - alert: CairnStoreLowOnSpace
    expr: max by (shop) (cairn_store_pressure) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The store is low on space.
      description: >-
        The store drops Events, and refuses writes if space gets shorter. See
        `cairnctl help troubleshooting`.

  # Machines renew a certificate when a third of its life is left.
  - alert: CairnCertificateNotRenewed
    expr: |
      min by (shop, node) (
        (cairn_certificate_expiry_seconds{type="leaf"} - time())
        < cairn_certificate_lifetime_seconds / 10
      )
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: A machine does not renew its certificates.
      description: >-
        A certificate of {{ $labels.node }} ends in
        {{ $value | humanizeDuration }}. See `cairnctl logs control` on a
        server, and `cairnctl logs node` on an agent.

  - alert: CairnCAExpiresSoon
    expr: |
      min by (shop) (cairn_certificate_expiry_seconds{type="ca"}) - time()
        < 180 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A CA of the cluster ends soon.
      description: >-
        A CA ends in {{ $value | humanizeDuration }}. Replace the CAs with
        `cairnctl certificate rotate`.

  - alert: CairnBackupTooOld
    expr: max by (shop, node) (cairn_backup_age_seconds) > 2 * 86400
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A machine has no recent backup.
      description: >-
        No backup has left {{ $labels.node }} in the last two days. See the line
        Backup of `cairnctl status`.

  - alert: CairnDiskWorn
    expr: max by (shop, node, device) (cairn_disk_wear_ratio) >= 0.8
    labels: {severity: warning}
    annotations:
      summary: A disk nears the end of its rated life.
      description: >-
        {{ $labels.device }} of {{ $labels.node }} has used
        {{ $value | humanizePercentage }} of its rated life. Plan to replace it.

  - alert: CairnDiskReserveLow
    expr: max by (shop, node, device) (cairn_disk_reserve_low) == 1
    labels: {severity: critical}
    annotations:
      summary: A disk runs out of spare blocks.
      description: >-
        {{ $labels.device }} of {{ $labels.node }} may fail soon. Check the
        backup, and replace the disk.

  # This is the only early warning for an SD card.
  - alert: CairnDiskWritesTooMuch
    expr: |
      max by (shop, node, device) (
        increase(cairn_disk_device_written_bytes_total[1d])
        > cairn_disk_size_bytes
      )
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A disk is written more than once over in a day.
      description: >-
        {{ $labels.node }} has written {{ $value | humanize }}B to
        {{ $labels.device }} in a day, which wears flash out fast. The line
        Written of `cairnctl status` says who writes.

  - alert: CairnDataDiskError
    expr: max by (shop, node) (cairn_data_disk_error) == 1
    labels: {severity: critical}
    annotations:
      summary: A machine's data disk has or had errors.
      description: >-
        See the line Data disk of `cairnctl status` on {{ $labels.node }}.

  - alert: CairnClockNotSynchronized
    expr: max by (shop, node) (cairn_clock_sync_age_seconds) > 86400
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A machine reaches no time server.
      description: >-
        No time server has set the clock of {{ $labels.node }} for a day, or
        since it started. See the line Clock of `cairnctl status`.

  - alert: CairnClockSkew
    expr: |
      max by (shop, node) (
        abs(cairn_time_seconds - timestamp(cairn_time_seconds))
      ) > 30
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A machine's clock differs from that of Prometheus.
      description: >-
        The clock of {{ $labels.node }} differs by
        {{ $value | humanizeDuration }} from that of the Prometheus that scrapes
        it. See the line Clock of `cairnctl status` on both machines.

# These need the metrics of a hub, with the label job="cairn-hub". Without a hub
# they never fire.
- name: cairn-hub
  rules:

  - alert: CairnHubDown
    expr: max by (job) (up{job="cairn-hub"}) == 0
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The hub gives no metrics.
      description: >-
        No alert about a site can fire. The shops keep running. Run
        `cairnctl status` on the hub, and check Prometheus's login.

  - alert: CairnSiteOffline
    expr: max by (site, site_namespace) (cairn_site_online) == 0
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: A site is not connected to the hub.
      description: >-
        No server of {{ $labels.site }} has reached the hub for 15 minutes.
        Check its power and its uplink. `cairnctl status` in the shop says why.

  - alert: CairnSiteUnhealthy
    expr: max by (site, site_namespace) (cairn_site_problem{severity="error"})
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A site reports an error.
      description: >-
        `cairnctl fleet status {{ $labels.site }}` says what is wrong and what
        to do.

  # An offline site cannot tell of its backups.
  - alert: CairnSiteBackupTooOld
    expr: |
      max by (site, site_namespace) (
        time() - cairn_site_last_backup_seconds > 2 * 86400
        and cairn_site_online == 1
      )
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A site has no recent backup.
      description: >-
        No backup has left a server of {{ $labels.site }} in the last two days.
        See `cairnctl fleet status {{ $labels.site }}`.

  - alert: CairnSitesWaiting
    expr: max(cairn_hub_waiting_sites) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: Sites wait for their approval.
      description: >-
        See `cairnctl fleet waiting`. Approve those that are yours. If a
        stranger waits, revoke the token.

  - alert: CairnRolloutStopped
    expr: max by (rollout, rollout_namespace) (cairn_rollout_stopped) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A rollout has stopped.
      description: >-
        `cairnctl fleet rollout status {{ $labels.rollout }}` names the sites
        that have failed, and why.
