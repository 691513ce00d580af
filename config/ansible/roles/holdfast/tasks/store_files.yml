---
- name: List the store's files
  ansible.builtin.set_fact:
    holdfast_copies: >-
      {{ holdfast_clusters
        | holdfast_store_copies(holdfast_name, holdfast_store_name, holdfast_backup_files, holdfast_store_files) }}
  vars:
    holdfast_backup_files: {backup.key: "{{ holdfast_backup_key }}", rclone.conf: "{{ holdfast_backup_rclone_conf }}"}

- name: Create their directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    group: "{{ item.group }}"
    mode: "0750"
  loop: "{{ holdfast_copies | holdfast_directories }}"
  loop_control:
    label: "{{ item.path }}"

- name: Copy certificates and keys
  ansible.builtin.copy:
    src: "{{ item.source }}"
    dest: "{{ item.path }}"
    group: "{{ item.group }}"
    mode: "{{ '0600' if item.group == 'root' else '0640' }}"
  loop: "{{ holdfast_copies }}"
  loop_control:
    label: "{{ item.path }}"
  diff: false
  register: holdfast_copied

- name: Write the settings
  ansible.builtin.copy:
    content: "# Written by Ansible, which undoes changes made here.\n{{ item.text }}"
    dest: "{{ item.path }}"
    group: "{{ item.group }}"
    mode: "0640"
  loop:
    - path: /etc/holdfast-logs/logs.toml
      group: holdfast-logs
      text: >-
        {{ holdfast_clusters
          | holdfast_store_settings(holdfast_name, holdfast_superuser_keys, holdfast_store_settings, holdfast_unpacked)
          | holdfast_toml }}
    - path: /etc/holdfast-backup/environment
      group: root
      text: |
        {{ 'HOLDFAST_BACKUP_COPY_TO=' ~ holdfast_backup_remote | quote if holdfast_backup_remote else '' }}
    - path: /etc/prometheus/holdfast/heartbeat.yml
      group: prometheus
      text: "{{ holdfast_heartbeat | holdfast_heartbeat_rules | to_nice_yaml }}"
    - path: /etc/prometheus/holdfast/prometheus.yml
      group: prometheus
      text: "{{ holdfast_clusters | holdfast_prometheus_settings | to_nice_yaml }}"
    - path: /etc/prometheus/holdfast/alertmanager.yml
      group: prometheus
      text: "{{ holdfast_alerts | holdfast_alertmanager_settings(inventory_hostname, holdfast_heartbeat) | to_nice_yaml }}"
    # Metrics name customers' domains, and neither program has a login. They must fit into the log store's reserve.
    - path: /etc/default/prometheus
      group: prometheus
      text: |
        ARGS="--config.file=/etc/prometheus/holdfast/prometheus.yml --web.listen-address=127.0.0.1:9090 \
        --storage.tsdb.retention.time=15d --storage.tsdb.retention.size=1GB"
    - path: /etc/default/prometheus-alertmanager
      group: prometheus
      text: |
        ARGS="--config.file=/etc/prometheus/holdfast/alertmanager.yml --web.listen-address=127.0.0.1:9093 --cluster.listen-address="
  # Alertmanager's settings may hold a password.
  no_log: true
  diff: false
  register: holdfast_written

- name: Compare them with those that were last tried
  ansible.builtin.set_fact:
    holdfast_digest: >-
      {{ ((holdfast_copied.results + holdfast_written.results) | map(attribute='checksum', default='') | join
        + holdfast_version.stdout) | hash('sha256') }}

- name: Run the services
  ansible.builtin.systemd_service:
    name: "{{ item }}"
    state: "{{ ('reloaded' if holdfast_reloads else 'restarted') if holdfast_is_new else 'started' }}"
    enabled: true
  loop: [holdfast-logs, prometheus-alertmanager, prometheus, holdfast-backup.timer]
  when: not ansible_check_mode
  vars:
    holdfast_is_new: "{{ holdfast_found.pending != holdfast_digest or holdfast_copied is changed or holdfast_written is changed }}"
    # After a restart, Prometheus would alert about a node's former address for five minutes.
    holdfast_reloads: >-
      {{ item == 'prometheus' and holdfast_found.pending != ''
        and holdfast_written.results | selectattr('item.path', 'eq', '/etc/default/prometheus') | first is not changed }}
