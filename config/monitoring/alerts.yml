# Alert rules for Prometheus. Each runbook is a section of the manual. Thresholds are starting points.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNotAccepting
        expr: max by (cluster) (holdfast_accepting or up{job="holdfast"} * 0) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No node of {{ $labels.cluster }} accepts mail."
          runbook: docs/alerts.md#holdfastnotaccepting

      - alert: HoldfastNodeDown
        expr: up{job="holdfast"} == 0 or holdfast_accepting == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is down or accepts no mail. One more failure may stop mail."
          runbook: docs/alerts.md#holdfastnodedown

      - alert: HoldfastStalled
        expr: holdfast_stalled == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Delivery makes no progress on {{ $labels.instance }}."
          runbook: docs/alerts.md#holdfaststalled

      - alert: HoldfastWorkFailing
        expr: holdfast_work_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Work of the kind {{ $labels.work }} keeps failing on {{ $labels.instance }}."
          runbook: docs/alerts.md#holdfastworkfailing

      - alert: HoldfastMailStranded
        expr: max by (cluster) (holdfast_stranded_domains) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The leader of {{ $labels.cluster }} cannot reach {{ $value }} domains that other nodes reach."
          runbook: docs/alerts.md#holdfastmailstranded

      - alert: HoldfastServerRefuses
        expr: max by (cluster, domain) (holdfast_domain_refused{state="refusing"}) == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The server of {{ $labels.domain }} refuses all mail."
          runbook: docs/alerts.md#holdfastserverrefuses

      - alert: HoldfastDiskLow
        expr: holdfast_disk_free_bytes < 4 * holdfast_disk_reserve_bytes
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B free."
          runbook: docs/alerts.md#holdfastdisklow

      - alert: HoldfastQueueFull
        expr: max by (cluster) (holdfast_queue_messages / holdfast_queue_messages_max) > 0.8
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The queue of {{ $labels.cluster }} is {{ $value | humanizePercentage }} full."
          runbook: docs/alerts.md#holdfastqueuefull

      - alert: HoldfastDestinationDown
        expr: max by (cluster, hosts) (holdfast_route_down) == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.hosts }} cannot be reached."
          runbook: docs/alerts.md#holdfastdestinationdown

      - alert: HoldfastServerRejects
        expr: max by (cluster, domain) (holdfast_domain_refused{state="rejecting"}) == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The server of {{ $labels.domain }} rejects one message after another."
          runbook: docs/alerts.md#holdfastserverrejects

      - alert: HoldfastMailOld
        expr: max by (cluster) (holdfast_queue_oldest_age_seconds / holdfast_queue_lifetime_seconds) > 0.5
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Mail in {{ $labels.cluster }} has waited for half its lifetime."
          runbook: docs/alerts.md#holdfastmailold

      - alert: HoldfastMailHeld
        expr: max by (cluster) (holdfast_queue_held_messages) > 0
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} messages wait for an operator."
          runbook: docs/alerts.md#holdfastmailheld

      - alert: HoldfastBouncing
        expr: sum by (cluster) (increase(holdfast_bounced_recipients_total[30m]))
          > 20 + sum by (cluster) (increase(holdfast_delivered_recipients_total[30m])) / 4
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "A fifth of the mail of {{ $labels.cluster }} bounces."
          runbook: docs/alerts.md#holdfastbouncing

      - alert: HoldfastSlow
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(holdfast_accept_duration_seconds_bucket[10m]))) > 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Senders wait {{ $value | humanizeDuration }} for the 250."
          runbook: docs/alerts.md#holdfastslow

      - alert: HoldfastPeerLagging
        expr: max by (cluster, peer) (holdfast_peer_lag_entries) > 10000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.peer }} lacks {{ $value }} log entries."
          runbook: docs/alerts.md#holdfastpeerlagging

      - alert: HoldfastLeaderFlapping
        expr: max by (cluster) (increase(holdfast_leader_changes_total[1h])) > 6
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The leader of {{ $labels.cluster }} keeps changing."
          runbook: docs/alerts.md#holdfastleaderflapping

      - alert: HoldfastOutputFailing
        expr: holdfast_output_failing == 1 or increase(holdfast_output_dropped_lines_total[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The {{ $labels.output }} of {{ $labels.instance }} is blocked or drops lines."
          runbook: docs/alerts.md#holdfastoutputfailing

      - alert: HoldfastJobFailing
        expr: holdfast_job_failing == 1 or holdfast_job_overdue == 1 or increase(holdfast_job_panics_total[1h]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The background job {{ $labels.name }} of {{ $labels.instance }} fails or hangs."
          runbook: docs/alerts.md#holdfastjobfailing

      - alert: HoldfastErasureLate
        expr: min_over_time(holdfast_erase_backlog_bodies[10m]) > 1000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Delivered mail stays readable on {{ $labels.instance }}."
          runbook: docs/alerts.md#holdfasterasurelate

      - alert: HoldfastDiskDamaged
        expr: holdfast_scrub_damaged > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has found damage in its files."
          runbook: docs/alerts.md#holdfastdiskdamaged

      - alert: HoldfastCertificateExpiring
        expr: holdfast_certificates_expiring > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.instance }} will soon expire."
          runbook: docs/alerts.md#holdfastcertificateexpiring

      - alert: HoldfastAcmeFailing
        expr: holdfast_acme_failing > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} gets no certificate from its ACME authority."
          runbook: docs/alerts.md#holdfastacmefailing

      - alert: HoldfastReloadFailed
        expr: holdfast_reload_failed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} could not reload its files, and may not start again."
          runbook: docs/alerts.md#holdfastreloadfailed

      - alert: HoldfastOwnMailUnsigned
        expr: holdfast_own_mail_unsigned > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot sign notices and invitations."
          runbook: docs/alerts.md#holdfastownmailunsigned

      - alert: HoldfastCannotSign
        expr: increase(holdfast_sending_refusals_total{reason="cannot_sign"}[30m]) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} defers customers' outgoing mail, because it cannot sign."
          runbook: docs/alerts.md#holdfastcannotsign

      - alert: HoldfastSendingLimited
        expr: sum by (cluster) (increase(holdfast_sending_refusals_total{reason="limit"}[1h])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A customer of {{ $labels.cluster }} has reached a limit on sending."
          runbook: docs/alerts.md#holdfastsendinglimited

      - alert: HoldfastScannerDown
        expr: holdfast_scanner_up == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The scanner {{ $labels.scanner }} of {{ $labels.instance }} gives no results."
          runbook: docs/alerts.md#holdfastscannerdown

      - alert: HoldfastVirusSignaturesOld
        expr: time() - holdfast_virus_signatures_timestamp_seconds > 3 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The virus signatures of {{ $labels.instance }} are over three days old."
          runbook: docs/alerts.md#holdfastvirussignaturesold

      - alert: HoldfastQuarantineFull
        expr: increase(holdfast_quarantine_full_total[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A quarantine has no room, so suspicious mail is refused."
          runbook: docs/alerts.md#holdfastquarantinefull

      - alert: HoldfastModelMissing
        expr: max by (cluster) (holdfast_model_missing) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A node of {{ $labels.cluster }} lacks the filter's learned model."
          runbook: docs/alerts.md#holdfastmodelmissing

      - alert: HoldfastModelOld
        expr: time() - max by (cluster) (holdfast_model_timestamp_seconds) > 30 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The filter's learned model is over 30 days old."
          runbook: docs/alerts.md#holdfastmodelold

      - alert: HoldfastFilterListsOld
        expr: max by (cluster) (holdfast_filter_lists_old) > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A node of {{ $labels.cluster }} scores mail with mirrored lists that are over 3 days old."
          runbook: docs/alerts.md#holdfastfilterlistsold

      - alert: HoldfastTraceShortened
        expr: holdfast_trace_shortened_to_seconds > 0 and holdfast_trace_shortened_to_seconds < 7 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The journal of {{ $labels.instance }} reaches back less than a week."
          runbook: docs/alerts.md#holdfasttraceshortened

      - alert: HoldfastCapacityLow
        expr: max by (cluster, bound) (holdfast_capacity_used / holdfast_capacity_max) >= 0.8
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its {{ $labels.bound }}."
          runbook: docs/alerts.md#holdfastcapacitylow

      - alert: HoldfastCountsFull
        expr: max by (cluster) (holdfast_counts_full) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} has no room for customers' daily counts."
          runbook: docs/alerts.md#holdfastcountsfull

      - alert: HoldfastLogStoreFailing
        expr: max by (cluster) (holdfast_log_stores_failing) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} sees a log store that is silent, behind or failing."
          runbook: docs/alerts.md#holdfastlogstorefailing

      - alert: HoldfastActivityDropped
        expr: increase(holdfast_customer_events_total{event="activity_dropped"}[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Entries of a customer's activity were dropped that a log store had not fetched."
          runbook: docs/alerts.md#holdfastactivitydropped

      - alert: HoldfastDirectoriesOverdue
        expr: max by (cluster) (holdfast_directories_overdue) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} is late with customers' directories."
          runbook: docs/alerts.md#holdfastdirectoriesoverdue

      - alert: HoldfastSettingsDiffer
        expr: max by (cluster) (holdfast_settings_checksum) != min by (cluster) (holdfast_settings_checksum)
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The node files of {{ $labels.cluster }} differ."
          runbook: docs/alerts.md#holdfastsettingsdiffer

      - alert: HoldfastBackupOld
        expr: time() - max by (cluster) (holdfast_backup_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} has no backup from the last 26 hours."
          runbook: docs/alerts.md#holdfastbackupold

  # These stay quiet outside a fleet.
  - name: holdfast-fleet
    rules:
      - alert: HoldfastDatacenterSilent
        expr: max by (cluster, datacenter) (holdfast_fleet_silent) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }} does not hear the datacenter {{ $labels.datacenter }}."
          runbook: docs/alerts.md#holdfastdatacentersilent

      - alert: HoldfastStandingAlone
        expr: max by (datacenter) (holdfast_fleet_alone) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.datacenter }} takes mail without a copy in another datacenter."
          runbook: docs/alerts.md#holdfaststandingalone

      - alert: HoldfastNoLease
        expr: max by (cluster) (holdfast_fleet_unleased_messages) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }} holds {{ $value }} messages, because no other datacenter grants it a lease."
          runbook: docs/alerts.md#holdfastnolease

      - alert: HoldfastMailNotAdopted
        expr: max by (datacenter) (holdfast_fleet_stranded_messages) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.datacenter }} has {{ $value }} stranded messages that no heir adopts."
          runbook: docs/alerts.md#holdfastmailnotadopted

      # The second part leaves out a fleet that has only its first cluster.
      - alert: HoldfastMailUncopied
        expr: max by (datacenter) (holdfast_fleet_uncopied_messages) > 0
          and on (datacenter) max by (datacenter) (holdfast_fleet_keeper_owed_messages) >= 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} messages are only in {{ $labels.datacenter }}."
          runbook: docs/alerts.md#holdfastmailuncopied

      - alert: HoldfastKeeperBehind
        expr: max by (datacenter, keeper) (holdfast_fleet_keeper_behind) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.keeper }} lacks changes to the mail of {{ $labels.datacenter }}."
          runbook: docs/alerts.md#holdfastkeeperbehind

      - alert: HoldfastFleetSettingsBehind
        expr: min by (datacenter) (holdfast_fleet_settings_current) == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} lacks the newest routes and mailboxes."
          runbook: docs/alerts.md#holdfastfleetsettingsbehind

      - alert: HoldfastSettingsConflict
        expr: max(holdfast_fleet_settings_conflicts) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Both sides of a divided fleet have changed the same setting."
          runbook: docs/alerts.md#holdfastsettingsconflict

      - alert: HoldfastMailDetoured
        expr: max by (cluster) (holdfast_fleet_detours) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} cannot reach a server, whose mail leaves through another datacenter."
          runbook: docs/alerts.md#holdfastmaildetoured

      - alert: HoldfastDatacenterLost
        expr: max by (datacenter) (holdfast_fleet_state{state="lost"}) == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} was taken over, and has not returned."
          runbook: docs/alerts.md#holdfastdatacenterlost

      - alert: HoldfastFleetUnavailable
        expr: max(holdfast_fleet_available) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No listed address passes the probes."
          runbook: docs/alerts.md#holdfastfleetunavailable

      - alert: HoldfastProbesFailing
        expr: max by (datacenter) (holdfast_fleet_failing_addresses) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} is ready, but a public address does not answer."
          runbook: docs/alerts.md#holdfastprobesfailing

      - alert: HoldfastDatacenterFlapping
        expr: max by (datacenter) (holdfast_fleet_flapping) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} keeps failing and returning."
          runbook: docs/alerts.md#holdfastdatacenterflapping

      - alert: HoldfastDatacenterLoaded
        expr: max by (datacenter) (holdfast_fleet_load_percent) > 85
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} uses over 85 % of a limit."
          runbook: docs/alerts.md#holdfastdatacenterloaded

      - alert: HoldfastNameServerFailing
        expr: max by (datacenter) (holdfast_fleet_name_server_failing) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The name server of {{ $labels.datacenter }} takes no updates."
          runbook: docs/alerts.md#holdfastnameserverfailing

      - alert: HoldfastClockWrong
        expr: max by (datacenter) (holdfast_fleet_wrong_clocks) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A clock in {{ $labels.datacenter }} is over 30 s off."
          runbook: docs/alerts.md#holdfastclockwrong
