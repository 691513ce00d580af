---
# Sets up a cluster's log store, its backups, and Prometheus with Alertmanager.
- name: Look at the nodes
  ansible.builtin.import_tasks: after_nodes.yml

- name: Prepare the controller
  ansible.builtin.import_tasks: controller.yml

- name: Require the store's variables
  ansible.builtin.assert:
    that:
      - holdfast_datacenter is defined and holdfast_name in holdfast_clusters
      - holdfast_superuser_keys | default([]) | length > 0
      - holdfast_backup_key is defined
      - holdfast_alerts.to is defined and holdfast_alerts.smarthost is defined
    fail_msg: A store needs holdfast_datacenter, holdfast_superuser_keys, holdfast_backup_key and holdfast_alerts
    quiet: true

- name: Survey the machine
  holdfast_survey:
    directory: "{{ holdfast_etc }}"
    pending: "{{ holdfast_store_mark }}"
    id: 0
    data_dir: /var/lib/holdfast
    digests: {}
    packages: >-
      {{ ['prometheus', 'prometheus-alertmanager', 'zstd']
        + (['rclone'] if 'rclone.conf' in holdfast_store_files or holdfast_backup_remote else []) }}
  register: holdfast_found

- name: Install the packages that the store needs
  ansible.builtin.include_tasks: packages.yml
  when: holdfast_found.missing_packages | length > 0

- name: Check the superusers' keys
  ansible.builtin.assert:
    that: item is match('^ *age1[a-z0-9]{58,} *$')
    fail_msg: holdfast_superuser_keys takes the public keys that `age-keygen -y` prints
    quiet: true
  loop: "{{ holdfast_superuser_keys }}"
  loop_control: {label: "{{ item[:16] }}"}

- name: Report another version
  ansible.builtin.debug:
    msg: "upgrade: {{ holdfast_found.version or 'nothing' }} is installed, not {{ holdfast_version.stdout }}"
  changed_when: true
  when: holdfast_found.version != holdfast_version.stdout

- name: Install Holdfast
  ansible.builtin.import_tasks: package.yml
  when: holdfast_found.version != holdfast_version.stdout and not ansible_check_mode

- name: Issue the store's certificates
  ansible.builtin.command:
    argv: "{{ [holdfast_program, 'pki', 'operator'] + item.arguments }}"
    creates: "{{ item.file }}"
  loop: "{{ holdfast_clusters | holdfast_store_identities(holdfast_name, holdfast_store_name) }}"
  loop_control:
    label: "{{ item.file }}"
  delegate_to: localhost
  become: false
  throttle: 1
  register: holdfast_issued

- name: Write the files, and run the services
  ansible.builtin.include_tasks: store_files.yml
  when: not ansible_check_mode or (holdfast_issued is not changed and holdfast_found.version != '')
