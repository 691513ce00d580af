# Alert rules for Prometheus. Thresholds are starting points.
#
# Each description gives the cause and the remedy, and may name pages of the manual. The manual's list of alerts is
# generated from this file, and each runbook is that alert's place in the installed manual.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNotAccepting
        expr: max by (cluster) (holdfast_accepting or up{job="holdfast"} * 0) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No node of {{ $labels.cluster }} accepts mail."
          description: >-
            No node accepts mail. Senders will retry, and mail that was already accepted is safe. `holdfast status`
            gives the reason, and reference/reasons.md the remedy. If it says `accepting mail`, then Prometheus cannot
            reach the nodes, or its certificate no longer works. Silence this alert for a datacenter that you have
            drained.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastnotaccepting

      - alert: HoldfastNodeDown
        expr: up{job="holdfast"} == 0 or holdfast_accepting == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is down or accepts no mail. One more failure may stop mail."
          description: >-
            A node is down or accepts no mail. One more failure may stop mail, so do not stop another node. Read
            `journalctl -u holdfast` on the node, then start it, or replace it as replace-node.md describes. If
            somebody drained it and forgot, run `holdfast node resume ID`. Silence this alert for a datacenter that
            you have drained.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastnodedown

      - alert: HoldfastStalled
        expr: holdfast_stalled == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Delivery makes no progress on {{ $labels.instance }}."
          description: >-
            Delivery hangs on this node. Another node takes over as leader if one can, and deliveries that were in
            progress may be repeated. Save the node's standard error for a bug report, and restart it.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfaststalled

      - alert: HoldfastWorkFailing
        expr: holdfast_work_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Work of the kind {{ $labels.work }} keeps failing on {{ $labels.instance }}."
          description: >-
            A part of this node works only poorly, such as a slow disk or a one-way link. Other nodes have taken over
            its work if they can, but the next failure may stop mail. Repair the part that `holdfast status` names.
            See reference/faults.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastworkfailing

      - alert: HoldfastMailStranded
        expr: max by (cluster) (holdfast_stranded_domains) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The leader of {{ $labels.cluster }} cannot reach {{ $value }} domains that other nodes reach."
          description: >-
            A destination accepts connections from other nodes but not from the leader, and a change of leader would
            not get more mail delivered. `holdfast status` names the destination. Ask its owner to allow the addresses
            of all nodes.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailstranded

      - alert: HoldfastServerRefuses
        expr: max by (cluster, domain) (holdfast_domain_refused{state="refusing"}) == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The server of {{ $labels.domain }} refuses all mail."
          description: >-
            The domain's server refuses all mail, usually after a change to its connector or access list. The mail
            waits in the queue, and `holdfast queue list` shows the server's reply. Contact the server's owner, but
            not by mail to that domain, and ask them to allow the addresses of all nodes. In a hosted service, the
            domain's page in the panel also shows the reply, and a successful check there releases the mail.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastserverrefuses

      - alert: HoldfastDiskLow
        expr: holdfast_disk_free_bytes < 4 * holdfast_disk_reserve_bytes
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B free."
          description: >-
            The node's disk is filling up, and it will soon answer new mail with 452. Make room as disks.md describes.
            Never delete segment files.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdisklow

      - alert: HoldfastQueueFull
        expr: max by (cluster) (holdfast_queue_messages / holdfast_queue_messages_max) > 0.8
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The queue of {{ $labels.cluster }} is {{ $value | humanizePercentage }} full."
          description: >-
            The queue is over 80 % full. At `[queue] messages_max`, all new mail gets 452. Find the domain with
            `holdfast queue shape`. Then fix its destination, delete a flood with `holdfast queue remove`, or raise
            the setting.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastqueuefull

      - alert: HoldfastDestinationDown
        expr: max by (cluster, hosts) (holdfast_route_down) == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.hosts }} cannot be reached."
          description: >-
            A route's hosts cannot be reached. Their mail waits, and is delivered when they are back. Run
            `holdfast route check DOMAIN`, and notify the domain's owner.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdestinationdown

      - alert: HoldfastServerRejects
        expr: max by (cluster, domain) (holdfast_domain_refused{state="rejecting"}) == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The server of {{ $labels.domain }} rejects one message after another."
          description: >-
            The domain's server has rejected five recipients in a row, or every recipient so far. The mail log and the
            domain's page in the panel show the reply. Once the server is fixed, run `holdfast queue retry --state
            rejected`. If the recipients do not exist, the domain needs a recipient list. The next successful delivery
            clears the alert.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastserverrejects

      - alert: HoldfastRejectedMailKept
        expr: max by (cluster) (holdfast_rejected_operator_recipients) > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} keeps rejected mail that nothing retries."
          description: >-
            A route's server has rejected mail, or a bounce has failed. That mail is kept until the end of its lifetime.
            `holdfast queue list --state rejected` shows the replies. Fix the server and run `holdfast queue retry
            --state rejected`, or return the mail with `holdfast queue bounce --state rejected`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastrejectedmailkept

      - alert: HoldfastRejectedMailFull
        expr: sum by (cluster) (increase(holdfast_rejected_full_total[1h])) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} bounces rejected mail that it should keep."
          description: >-
            A server has rejected so much mail that no room is left to keep more. `holdfast queue shape` and
            `holdfast queue list --state rejected` show the domain and the replies. If the server is broken, pause its
            route until it is fixed. If it rejects spam, make room with `holdfast queue remove --state rejected
            --to-domain DOMAIN`, and have the server accept that mail and file it as junk.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastrejectedmailfull

      - alert: HoldfastMailDelayed
        expr: max by (cluster, domain) (holdfast_domain_delay_seconds) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Mail for {{ $labels.domain }} has waited {{ $value | humanizeDuration }}."
          description: >-
            A domain's oldest mail has waited for over an hour, whatever its route. `holdfast queue shape` gives the
            reason, and `holdfast route check DOMAIN` tries its servers.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmaildelayed

      - alert: HoldfastMailEnding
        expr: max by (cluster) (holdfast_queue_ending_routes) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Mail in {{ $labels.cluster }} nears the end of its time."
          description: >-
            Mail that waits or is rejected will expire within two days, or quarantined mail will, of which the
            postmaster has no notice. `holdfast status` names the route. Repair its server, or gain time with
            `holdfast route pause`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailending

      - alert: HoldfastDrillFailed
        expr: max by (cluster) (holdfast_drill_failed) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The last drill of {{ $labels.cluster }} has failed."
          description: >-
            The last drill broke a promise, or could not check one. Read its report, fix the cause, and run the drill
            again.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdrillfailed

      - alert: HoldfastMailOld
        expr: max by (cluster) (holdfast_queue_oldest_age_seconds / holdfast_queue_lifetime_seconds) > 0.5
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Mail in {{ $labels.cluster }} has waited for half its lifetime."
          description: >-
            Mail has waited for over half of its lifetime, and will bounce when the lifetime ends. Find it with
            `holdfast queue shape`. To keep it longer, pause the domain with `holdfast route pause`, or raise the
            route's `--lifetime`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailold

      - alert: HoldfastMailHeld
        expr: max by (cluster) (holdfast_queue_held_messages) > 0
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} messages wait for an operator."
          description: >-
            The queue has contained held mail for a day. Held mail is neither delivered nor expired until somebody
            acts. `holdfast status` lists the paused domains, and `holdfast audit` shows who held what. Resume the
            domain, or release or return the mail. See queue.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailheld

      - alert: HoldfastBouncing
        expr: sum by (cluster) (increase(holdfast_bounced_recipients_total[30m]))
          > 20 + sum by (cluster) (increase(holdfast_delivered_recipients_total[30m])) / 4
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "A fifth of the mail of {{ $labels.cluster }} bounces."
          description: >-
            Over a fifth of the mail bounces. Search the mail log for `status=bounced`. If a server rejects legitimate
            mail, pause its domain with `holdfast route pause`. If an account sends spam, hold its mail with
            `holdfast queue hold --user NAME`. If the recipients do not exist, load a recipient list.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastbouncing

      - alert: HoldfastSlow
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(holdfast_accept_duration_seconds_bucket[10m]))) > 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Senders wait {{ $value | humanizeDuration }} for the 250."
          description: >-
            Senders wait too long for the 250. Each 250 waits for two disks and the network between them. Compare the
            nodes' sync times on the dashboard, and run `holdfast doctor` on the slowest node.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastslow

      - alert: HoldfastPeerLagging
        expr: max by (cluster, peer) (holdfast_peer_lag_entries) > 10000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.peer }} lacks {{ $value }} log entries."
          description: >-
            That node's copy of the queue is out of date. After an outage, it catches up by itself. If the lag grows,
            check the node's disk and network.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastpeerlagging

      - alert: HoldfastLeaderFlapping
        expr: max by (cluster) (increase(holdfast_leader_changes_total[1h])) > 6
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The leader of {{ $labels.cluster }} keeps changing."
          description: >-
            The leader keeps changing, and each change delays mail for a moment. Unless a drill or an upgrade is
            running, search the nodes' standard error for `heartbeats are late`, and run `holdfast doctor`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastleaderflapping

      - alert: HoldfastOutputFailing
        expr: holdfast_output_failing == 1 or increase(holdfast_output_dropped_lines_total[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The {{ $labels.output }} of {{ $labels.instance }} is blocked or drops lines."
          description: >-
            The mail log, standard error or the trace data cannot be written, so its lines are delayed or lost. Mail
            still flows. `holdfast status` names the output and the cause. Restart syslog or the program that reads
            the pipe, or make room on the disk.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastoutputfailing

      - alert: HoldfastJobFailing
        expr: holdfast_job_failing == 1 or holdfast_job_overdue == 1 or increase(holdfast_job_panics_total[1h]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The background job {{ $labels.name }} of {{ $labels.instance }} fails or hangs."
          description: >-
            A background job keeps failing, hangs, or has panicked in the last hour. Search that node's standard error
            for `background job`, and fix the cause given there. If the job is overdue, or is `delivery_worker`, drain
            and restart the node. A panic is a bug, so report it with the `panicked at` line.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastjobfailing

      - alert: HoldfastHistoryForked
        expr: max by (cluster) (holdfast_history_forked) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The history of {{ $labels.cluster }} has forked, and changes of settings may be lost."
          description: >-
            A machine was restored from a copy, or cloned. The nodes merge their mail by themselves, but not their
            settings, so a revoked key may work again. Run `holdfast cluster forks`, repeat the changes that it lists,
            and acknowledge its report. If it has no report yet, `holdfast status` names the node that is still at work.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfasthistoryforked

      - alert: HoldfastErasureLate
        expr: min_over_time(holdfast_erase_backlog_bodies[10m]) > 1000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Delivered mail stays readable on {{ $labels.instance }}."
          description: >-
            Delivered mail is still readable on that node. Check whether its disk is slow or full.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfasterasurelate

      - alert: HoldfastDiskDamaged
        expr: holdfast_scrub_damaged > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has found damage in its files."
          description: >-
            The node has found damage in its files, and repairs them by itself. Check the hardware, and see disks.md.
            A restart resets the count of damaged places, which clears the alert.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdiskdamaged

      - alert: HoldfastCertificateExpiring
        expr: holdfast_certificates_expiring > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.instance }} will soon expire."
          description: >-
            A certificate will soon expire, or has expired. `holdfast status` names its setting and its file. For the
            node's own (the file of `[cluster] cert` or `[admin] cert`), run `holdfast pki renew --all` on the machine
            that has `ca.key`. For the authority (`[cluster] ca` or `[admin] ca`), run `holdfast pki rotate-ca` there.
            See operators.md. If the file is `acme.crt`, automatic renewal is failing, so follow HoldfastAcmeFailing.
            If it comes from certbot, find the cause with `certbot renew --dry-run`, then run `certbot renew`, and
            check the hook that copies the files. Otherwise get a new certificate from its issuer, and copy it and its
            key over the old files, which the node loads within ten seconds. If the key changes, first update any TLSA
            records. See tls.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastcertificateexpiring

      - alert: HoldfastAcmeFailing
        expr: holdfast_acme_failing > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} gets no certificate from its ACME authority."
          description: >-
            The node cannot get or renew its certificate by ACME. `holdfast status` gives the reason and the time of
            the next attempt. Usually a DNS record is missing or points to a dead node, or port 80 is closed. Fix the
            cause, and run `systemctl reload holdfast` to retry at once.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastacmefailing

      - alert: HoldfastReloadFailed
        expr: holdfast_reload_failed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} could not reload its files, and may not start again."
          description: >-
            The node could not load its configuration file, a changed certificate, a new mail log or its corpus
            folder. It keeps running with what it had loaded before, but may not start again. `holdfast status` names
            the file and the error. Correct it, and run `systemctl reload holdfast`. A corrected certificate is picked
            up within ten seconds.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastreloadfailed

      - alert: HoldfastOwnMailUnsigned
        expr: holdfast_own_mail_unsigned > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot sign its own mail."
          description: >-
            This node sends its bounces, notifications and invitations without a DKIM signature, so large receivers
            may refuse them. `holdfast status` names the cause: there is no key yet, a DNS record is missing, or the
            node's `[authentication] key_file` differs from the other nodes'. See authentication.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastownmailunsigned

      - alert: HoldfastCannotSign
        expr: increase(holdfast_sending_refusals_total{reason="cannot_sign"}[30m]) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} defers customers' outgoing mail, because it cannot sign."
          description: >-
            This node cannot decrypt a customer's DKIM key, so it defers that customer's outgoing mail, which waits on
            the customer's server. Add to this node's `[authentication] key_file` every line that the file has, or
            once had, on the other nodes. Then reload.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastcannotsign

      - alert: HoldfastSendingLimited
        expr: sum by (cluster) (increase(holdfast_sending_refusals_total{reason="limit"}[1h])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A customer of {{ $labels.cluster }} has reached a limit on sending."
          description: >-
            A customer has reached a sending limit. `holdfast sending list` names the customer, whose administrators
            have been notified. Check whether a login was stolen, because your addresses may end up on block lists.
            See smarthost.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastsendinglimited

      - alert: HoldfastScannerDown
        expr: holdfast_scanner_up == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The scanner {{ $labels.scanner }} of {{ $labels.instance }} gives no results."
          description: >-
            A scanner on this node gives no results, so the node defers mail for filtered domains or passes it as
            `UNCHECKED`. `holdfast status` names the fault and the systemd unit to restart. If the repair takes long,
            drain the node.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastscannerdown

      - alert: HoldfastVirusSignaturesOld
        expr: time() - holdfast_virus_signatures_timestamp_seconds > 3 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The virus signatures of {{ $labels.instance }} are over three days old."
          description: >-
            The virus signatures are over three days old, so new viruses get through. Run
            `systemctl status clamav-freshclam` on the node.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastvirussignaturesold

      - alert: HoldfastQuarantineFull
        expr: increase(holdfast_quarantine_full_total[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A quarantine has no room, so suspicious mail is refused."
          description: >-
            A domain's quarantine has no room, so its suspicious mail is refused. The mail log says
            `the quarantine is full`. Delete a flood with `holdfast quarantine discard`, or give the quarantine more
            room. See filter.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastquarantinefull

      - alert: HoldfastModelMissing
        expr: max by (cluster) (holdfast_model_missing) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A node of {{ $labels.cluster }} lacks the filter's learned model."
          description: >-
            A node lacks the filter's learned model, for example after a restore, so it may miss more spam.
            `holdfast filter model` names the node and the reason. Run `holdfast filter learn` again, or go back to
            the default model with `holdfast filter forget`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmodelmissing

      - alert: HoldfastModelOld
        expr: time() - max by (cluster) (holdfast_model_timestamp_seconds) > 30 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The filter's learned model is over 30 days old."
          description: >-
            The learned model is over 30 days old. Spam changes, so the model catches less over time. Train it on
            recent mail with `holdfast filter learn`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmodelold

      - alert: HoldfastFilterListsOld
        expr: max by (cluster) (holdfast_filter_lists_old) > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A node of {{ $labels.cluster }} scores mail with mirrored lists that are over 3 days old."
          description: >-
            The job that fetches your mirrored lists has not succeeded for three days, or rspamd cannot read one of
            the lists. Outdated entries may match innocent senders. Repair that job or that list.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastfilterlistsold

      - alert: HoldfastBlockListFailing
        expr: max by (cluster) (holdfast_block_lists_failing) > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A DNS block list of {{ $labels.cluster }} blocks nobody."
          description: >-
            A DNS block list refuses a node's queries, gives no answer, or lists every address. Mail flows, but
            more spam gets in. `holdfast status` names the list and the remedy.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastblocklistfailing

      - alert: HoldfastTraceShortened
        expr: holdfast_trace_shortened_to_seconds > 0 and holdfast_trace_shortened_to_seconds < 7 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The trace data of {{ $labels.instance }} reaches back less than a week."
          description: >-
            The node's trace data has reached `[trace] max_bytes`, so traces and searches cover less than a week of
            its mail. Raise the setting and reload.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfasttraceshortened

      - alert: HoldfastCapacityLow
        expr: max by (cluster, bound) (holdfast_capacity_used / holdfast_capacity_max) >= 0.8
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its {{ $labels.bound }}."
          description: >-
            A limit that the whole cluster shares is 80 % used. "Capacity" in reference/log-fields.md says what stops
            working at each limit, and how to make room.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastcapacitylow

      - alert: HoldfastCountsFull
        expr: max by (cluster) (holdfast_counts_full) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} has no room for customers' daily counts."
          description: >-
            There is no room for new daily counts, so charts and usage figures show too little. Mail is not affected.
            The history has reached 95 % of its limit or, below feature level 23, all panel records have reached 75 %
            of theirs. Delete customers that have left, or put new customers on a separate cluster or fleet.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastcountsfull

      - alert: HoldfastLogStoreFailing
        expr: max by (cluster) (holdfast_log_stores_failing) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} sees a log archive that is unreachable, behind or failing."
          description: >-
            A log archive does not answer, is a minute behind, or reports a failure. `holdfast logs status` names the
            archive and the reason. Mail is not affected. Fix the archive before the nodes drop the events that it has
            not fetched. You have a week, or the time in `holdfast_trace_shortened_to_seconds` if that is not 0. See
            log-store.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastlogstorefailing

      - alert: HoldfastActivityDropped
        expr: increase(holdfast_customer_events_total{event="activity_dropped"}[15m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Entries of a customer's activity were dropped that a log archive had not fetched."
          description: >-
            A log archive has been down for so long that some activity entries were dropped before it fetched them.
            They will never reach it. Start the archive. If it is gone for good, remove it with
            `holdfast logs forget NAME`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastactivitydropped

      - alert: HoldfastDirectoriesOverdue
        expr: max by (cluster) (holdfast_directories_overdue) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} is late with customers' directories."
          description: >-
            A sync of a customer's directory is over half an hour late, so mail to new addresses may be refused.
            `holdfast directory list` names the directory. Check that the fleet has a primary (the cluster that owns
            the settings), and search the standard error of the primary's leader for `directory's run`. Holdfast reads
            four directories at a time, so many slow ones delay the rest. A sync that fails is reported to its
            customer, and raises no alert.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdirectoriesoverdue

      - alert: HoldfastSettingsDiffer
        expr: max by (cluster) (holdfast_settings_checksum) != min by (cluster) (holdfast_settings_checksum)
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The configuration files of {{ $labels.cluster }} differ."
          description: >-
            A setting that should be the same on all nodes differs. `holdfast status` names the setting and the node.
            Correct that node's configuration file, and reload it. During an upgrade that adds a setting, the alert
            clears once the last node is upgraded.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastsettingsdiffer

      - alert: HoldfastBackupOld
        expr: time() - max by (cluster) (holdfast_backup_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} has no backup from the last 26 hours."
          description: >-
            There is no backup from the last 26 hours. If all disks were lost, you would lose every change since the
            last backup, or all routes and customers if there is none. Read `journalctl -u holdfast-backup` on the
            machine that runs the backup timer, or set the timer up as backup.md describes. The usual causes are a
            full disk on that machine, and a certificate for the backup that expired or was replaced by
            `holdfast pki rotate-ca`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastbackupold

      - alert: HoldfastRestoreUnfinished
        expr: max by (cluster) (holdfast_restore_unfinished) == 1
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} was restored a day ago, and still defers unknown recipients."
          description: >-
            After a restore, mail for unknown recipients and domains gets 451, because they may be newer than the
            backup. Senders give up after about five days, and a mistyped address is reported only then. No
            quarantined mail expires either. Repeat the changes that `holdfast logs changes` lists, and then run
            `holdfast restore --finish`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastrestoreunfinished

  # These stay quiet outside a fleet.
  - name: holdfast-fleet
    rules:
      - alert: HoldfastDatacenterSilent
        expr: max by (cluster, datacenter) (holdfast_fleet_silent) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }} cannot reach the datacenter {{ $labels.datacenter }}."
          description: >-
            The datacenter is down, has no leader, or is cut off. Its queued mail is safe in its backup datacenters,
            but possibly nobody is delivering it. `holdfast fleet status` gives the reason and the next step. If one
            other datacenter can still reach it, repair the network link. If it will not return soon, take it over as
            fleet-runbooks.md describes.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdatacentersilent

      - alert: HoldfastStandingAlone
        expr: max by (datacenter) (holdfast_fleet_alone) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.datacenter }} takes mail without a copy in another datacenter."
          description: >-
            The datacenter cannot reach any backup datacenter that has room, so it accepts mail without remote copies,
            and logs it with `copies=none`. If the datacenter were destroyed, that mail would be lost. Repair the link
            or the other datacenters, and the mail is copied automatically. To make a datacenter refuse mail in this
            situation, run `holdfast fleet set --alone-after never`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfaststandingalone

      - alert: HoldfastNoLease
        expr: max by (cluster) (holdfast_fleet_unleased_messages) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }} holds {{ $value }} messages, because no other datacenter grants it a lease."
          description: >-
            The datacenter has stopped delivering the mail that others have copies of, because they might take that
            mail over. None of them grants it a lease (permission to deliver), or none confirms its deliveries. Run
            `holdfast fleet status` in another datacenter. If that one is running, repair the link, or take the
            alerting datacenter over from there. If all other datacenters are gone, run
            `holdfast fleet take-over NAME --force` in the alerting one.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastnolease

      - alert: HoldfastMailNotAdopted
        expr: max by (datacenter) (holdfast_fleet_stranded_messages) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.datacenter }} has {{ $value }} messages that await takeover."
          description: >-
            A takeover or drain has not finished, and no datacenter is delivering the affected mail.
            `holdfast queue list --state stranded` lists the mail and its successor datacenter, which needs a quorum,
            room and a link to this one. Repeat `holdfast fleet take-over NAME`, which says what it is waiting for.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailnotadopted

      # The second part leaves out a fleet that has only its first cluster.
      - alert: HoldfastMailUncopied
        expr: max by (datacenter) (holdfast_fleet_uncopied_messages) > 0
          and on (datacenter) max by (datacenter) (holdfast_fleet_keeper_owed_messages) >= 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} messages are only in {{ $labels.datacenter }}."
          description: >-
            Some mail has no remote copy, so it would be lost with its datacenter. That is normal for a while after
            `holdfast fleet add`, or after a time without remote copies, as long as the number falls. Otherwise
            `holdfast fleet status` names the backup datacenter that is unreachable or has no room.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmailuncopied

      - alert: HoldfastKeeperBehind
        expr: max by (datacenter, keeper) (holdfast_fleet_keeper_behind) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.keeper }} lacks changes to the mail of {{ $labels.datacenter }}."
          description: >-
            A backup datacenter answers, but it lacks copies or has not yet erased mail that was delivered. A takeover
            would deliver that mail again. Check the link's bandwidth and that datacenter's disks. It refuses copies
            when its free space is below twice `[storage] reserve_bytes`.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastkeeperbehind

      - alert: HoldfastFleetSettingsBehind
        expr: min by (datacenter) (holdfast_fleet_settings_current) == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} lacks the newest routes and recipient lists."
          description: >-
            The datacenter cannot confirm its settings with the primary, the cluster that owns them, so it answers
            unknown recipients with 451. `holdfast fleet status` says why. If the primary is gone, take it over. The
            451 replies then continue until the former primary returns or is removed.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastfleetsettingsbehind

      - alert: HoldfastSettingsConflict
        expr: max(holdfast_fleet_settings_conflicts) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Both sides of a divided fleet have changed the same setting."
          description: >-
            Two datacenters changed settings while out of contact, and the merge has overruled a change that was
            already confirmed. Choose which value to keep, as fleet-runbooks.md describes.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastsettingsconflict

      - alert: HoldfastMailDetoured
        expr: max by (cluster) (holdfast_fleet_detours) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }} cannot reach a server, whose mail leaves through another datacenter."
          description: >-
            This datacenter cannot reach a domain's server. The mail flows, but only through another datacenter.
            `holdfast fleet status` names the domain, and `holdfast route check DOMAIN` the cause. Repair this
            datacenter's name servers, or ask the server's owner to allow the addresses of all nodes.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastmaildetoured

      - alert: HoldfastDatacenterLost
        expr: max by (datacenter) (holdfast_fleet_state{state="lost"}) == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} was taken over, and has not returned."
          description: >-
            The datacenter was taken over and has not returned. The fleet has one backup datacenter fewer, and defers
            mail to unknown recipients. If the datacenter still has its disks, start it again. Otherwise run
            `holdfast fleet remove NAME`, and add a new cluster as fleet-runbooks.md describes.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdatacenterlost

      - alert: HoldfastFleetUnavailable
        expr: max(holdfast_fleet_available) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No listed address passes the probes."
          description: >-
            None of the addresses that the fleet gives to senders answered a probe with 250, so senders may be
            deferred everywhere. `holdfast fleet status` gives the reason for each datacenter.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastfleetunavailable

      - alert: HoldfastProbesFailing
        expr: max by (datacenter) (holdfast_fleet_failing_addresses) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} is ready, but a public address does not answer."
          description: >-
            A node is ready, but cannot be reached at the public address that senders use. `holdfast fleet status`
            names the address. Check the firewall and NAT in front of it.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastprobesfailing

      - alert: HoldfastDatacenterFlapping
        expr: max by (datacenter) (holdfast_fleet_flapping) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} keeps failing and returning."
          description: >-
            The datacenter keeps failing and recovering. Its addresses are not given to senders until it has been
            healthy for a minute. Check its network and power, and drain it in the meantime.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdatacenterflapping

      - alert: HoldfastDatacenterLoaded
        expr: max by (datacenter) (holdfast_fleet_load_percent) > 85
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.datacenter }} uses over 85 % of a limit."
          description: >-
            A node is close to `max_sessions`, its receive memory limit, `messages_max` or a full disk.
            `holdfast status` shows sessions, queue and disk. Raise the limit, or find the sender or the backlogged
            domain that causes the load.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastdatacenterloaded

      - alert: HoldfastNameServerFailing
        expr: max by (datacenter) (holdfast_fleet_name_server_failing) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The name server of {{ $labels.datacenter }} takes no updates."
          description: >-
            The datacenter's name server is not taking updates. It gives out old addresses, and no node can switch to
            a new SMTP TLS key. `holdfast fleet status` names the cause. See steering.md.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastnameserverfailing

      - alert: HoldfastClockWrong
        expr: max by (datacenter) (holdfast_fleet_wrong_clocks) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A clock in {{ $labels.datacenter }} is over 30 s off."
          description: >-
            A node's clock is over 30 s off. Mail flows, but that node writes wrong times into logs and headers.
            `holdfast fleet status` names the node. Check NTP.
          runbook: /usr/share/doc/holdfast/html/reference/alerts.html#holdfastclockwrong
