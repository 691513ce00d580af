---
- name: Look at the nodes
  ansible.builtin.import_tasks: after_nodes.yml

# A store misses a node that is in repair, so it cannot pass these checks.
- name: Try the store, unless some of its cluster's nodes are left out
  when:
    - holdfast_verify | bool
    - holdfast_cluster.nodes | select('in', holdfast_nodes_in_run) | list | length in [0, holdfast_cluster.nodes | length]
  block:
    - name: Wait until the log store works
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", logs, status, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_look
      # Waiting brings no lost archive back.
      until: holdfast_look.stdout is search(holdfast_working ~ '|which is not here')
      failed_when: holdfast_look.stdout is not search(holdfast_working)
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false
      vars:
        holdfast_working: "(?m)^{{ holdfast_store_name | regex_escape }}( .*)?: working"

    - name: Wait until Prometheus reads the nodes
      ansible.builtin.uri:
        url: "http://127.0.0.1:9090/api/v1/query?query={{ holdfast_query | urlencode }}"
        use_proxy: false
      register: holdfast_look
      until: holdfast_look.json.data.result | default([]) | length > 0
      retries: "{{ holdfast_retries }}"
      delay: 2
      vars:
        holdfast_query: 'min(up{job="holdfast",cluster="{{ holdfast_name }}"}) == 1'

- name: Try backup and alerts
  when: holdfast_verify | bool
  block:
    - name: Ask how the last backup ended # noqa: command-instead-of-module
      ansible.builtin.command:
        argv: [systemctl, show, --property=Result, --value, holdfast-backup.service]
      register: holdfast_backup
      changed_when: false

    - name: Take a backup after a change or a failure; see `journalctl -u holdfast-backup`
      ansible.builtin.systemd_service:
        name: holdfast-backup.service
        # A failed backup that waits for its retry counts as started.
        state: restarted
      when: holdfast_found.pending != holdfast_digest or holdfast_backup.stdout != 'success'

    - name: Count the alerts that have left so far
      ansible.builtin.uri:
        url: http://127.0.0.1:9093/metrics
        use_proxy: false
        return_content: true
      register: holdfast_before
      until: holdfast_before.status == 200
      retries: "{{ holdfast_retries }}"
      delay: 2

    # All alerts go to one address, so any mail that leaves from now on proves the way.
    - name: Raise a test alert
      ansible.builtin.uri:
        url: http://127.0.0.1:9093/api/v2/alerts
        method: POST
        use_proxy: false
        body_format: json
        body:
          - labels: {alertname: HoldfastTest, cluster: "{{ holdfast_name }}", run: "{{ now().isoformat() }}"}
            annotations: {summary: The playbook has checked that alerts reach you. There is nothing to do.}

    - name: See the test alert leave
      block:
        - name: Wait until its mail has left
          ansible.builtin.uri:
            url: http://127.0.0.1:9093/metrics
            use_proxy: false
            return_content: true
          register: holdfast_look
          until: holdfast_look.content | default('') | holdfast_alerts_sent > holdfast_before.content | holdfast_alerts_sent
          retries: "{{ holdfast_retries }}"
          delay: 2
          # A failure would print all metrics.
          no_log: true
      rescue:
        - name: Say why it has not
          ansible.builtin.include_tasks: fail_with_journal.yml
          vars:
            holdfast_failure: The test alert did not leave
            holdfast_failed_unit: prometheus-alertmanager

    - name: See a heartbeat leave
      when: holdfast_heartbeat != ''
      block:
        - name: Wait until the outside watcher has taken one
          ansible.builtin.uri:
            url: http://127.0.0.1:9093/metrics
            use_proxy: false
            return_content: true
          register: holdfast_look
          until: holdfast_look.content | default('') | holdfast_alerts_sent('webhook') > 0
          retries: "{{ holdfast_retries }}"
          delay: 2
          no_log: true
      rescue:
        - name: Say why it has not
          ansible.builtin.include_tasks: fail_with_journal.yml
          vars:
            holdfast_failure: No heartbeat reached the outside watcher
            holdfast_failed_unit: prometheus-alertmanager

    # Before version 0.28, Alertmanager counts a mail that is refused after DATA as sent.
    - name: Check that the alerts' mail server accepts mail from this machine
      holdfast_send:
        host: "{{ holdfast_alerts.smarthost.rpartition(':')[0].strip('[]') }}"
        port: "{{ holdfast_alerts.smarthost.rpartition(':')[2] }}"
        postmaster: "{{ holdfast_alerts.to }}"
        sender: "{{ holdfast_alerts['from'] }}"
        hello: "{{ inventory_hostname }}"
      when:
        - holdfast_before.content is search('alertmanager_build_info.*version="0[.]2[0-7][.]')
        - "'auth_username' not in holdfast_alerts and not holdfast_alerts.smarthost.endswith(':465')"

- name: Note what has been tried
  ansible.builtin.copy:
    content: "{{ holdfast_digest }}"
    dest: "{{ holdfast_store_mark }}"
    mode: "0644"
