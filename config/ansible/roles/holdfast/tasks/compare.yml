---
- name: Compare the members with the inventory
  ansible.builtin.set_fact:
    holdfast_change: "{{ holdfast_cluster | holdfast_member_change(holdfast_status, ansible_play_hosts_all) }}"

- name: Survey the machine
  holdfast_survey:
    directory: "{{ holdfast_etc }}"
    pending: "{{ holdfast_pending }}"
    id: "{{ holdfast_id }}"
    data_dir: "{{ holdfast_merged.node.data_dir | default('/var/lib/holdfast') }}"
    digests: >-
      {{ dict(holdfast_files | zip(
        query('ansible.builtin.file', *(holdfast_files.values() | map('expanduser')), rstrip=false) | map('hash', 'sha256')
      )) }}
    key_files: "{{ (holdfast_merged | holdfast_key_names).values() | list }}"
    scanners: "{{ holdfast_units }}"
    packages: "{{ holdfast_packages + holdfast_units | holdfast_scanner_packages + (['nftables'] if holdfast_firewall else []) }}"
  register: holdfast_found

- name: Refuse what needs an operator
  ansible.builtin.assert:
    that: holdfast_obstacles | length == 0
    fail_msg: "{{ holdfast_obstacles }}"
    quiet: true
  vars:
    holdfast_obstacles: >-
      {{ holdfast_found | holdfast_refusals(
        holdfast_cluster | holdfast_node_file(inventory_hostname, holdfast_levels), holdfast_cluster, holdfast_status, holdfast_change
      ) + holdfast_keys.faults }}

- name: Create the authorities of new clusters
  ansible.builtin.include_tasks: authority.yml
  when: holdfast_running_clusters | map('extract', holdfast_clusters) | rejectattr('id') | length > 0

# A learner has joined with its keys already.
- name: Give a new node its keys
  delegate_to: localhost
  become: false
  when: holdfast_own_change == 'add' and holdfast_member.id not in holdfast_status.nodes | map(attribute='id')
  block:
    # They may be for another address, or from an authority that was retired since.
    - name: Delete those of an earlier attempt
      ansible.builtin.file:
        path: "{{ holdfast_cluster.directory }}/{{ item }}"
        state: absent
      loop: ["node-{{ holdfast_id }}.tar", "node-{{ holdfast_id }}.toml", "pki/node-{{ holdfast_id }}.crt"]

    - name: Issue them
      ansible.builtin.command:
        argv: >-
          {{ [holdfast_program, 'node', 'new', holdfast_id | string, '--host', holdfast_member.host]
            + ['--power', holdfast_member.placement.power, '--network', holdfast_member.placement.network]
            + (['--in-place-of', holdfast_change.removed | string] if holdfast_change.removed else [])
            + ['--config', holdfast_cluster.config] }}
      changed_when: true

- name: Write the node file in memory
  ansible.builtin.set_fact:
    holdfast_text: "{{ holdfast_cluster | holdfast_node_file(inventory_hostname, holdfast_levels) }}"
    holdfast_key_files: "{{ holdfast_merged | holdfast_key_files(holdfast_cluster, holdfast_files) }}"

- name: Decide what the node needs
  ansible.builtin.set_fact:
    holdfast_plan: >-
      {{ holdfast_found | holdfast_decide(holdfast_text, holdfast_version.stdout, holdfast_status, holdfast_change, holdfast_keys) }}

- name: Report drift
  ansible.builtin.debug:
    msg: "{{ holdfast_plan.action }}: {{ holdfast_plan.reasons | join('; ') }}"
  when: holdfast_plan.action != 'none'
  changed_when: true

- name: Check the node file with the package's program
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", check, --config, /dev/stdin]
    stdin: "{{ holdfast_text }}"
  delegate_to: localhost
  become: false
  check_mode: false
  when: holdfast_plan.action != 'none'
  changed_when: false

- name: Show the differences of the node file
  ansible.builtin.copy:
    content: "{{ holdfast_text }}"
    dest: "{{ holdfast_etc }}/node.toml"
    mode: "0644"
  diff: true
  when: ansible_check_mode and holdfast_found.text not in ['', holdfast_text]
