---
- name: Note that the node is in this run
  ansible.builtin.set_fact:
    holdfast_is_done: false

- name: Refuse two machines at one address
  ansible.builtin.assert:
    that: holdfast_shared | length == 0
    fail_msg: "{{ holdfast_shared }}"
    quiet: true
  run_once: true
  vars:
    holdfast_shared: "{{ hostvars | holdfast_shared_hosts(groups.holdfast + groups.holdfast_stores | default([])) }}"

- name: Prepare the controller
  ansible.builtin.import_tasks: controller.yml

- name: List the clusters whose keys are of an earlier generation
  ansible.builtin.set_fact:
    holdfast_rotated: "{{ [] if holdfast_restore | bool else holdfast_clusters | holdfast_to_rotate(holdfast_key_generation) }}"
  run_once: true

- name: Compare each node with the inventory
  ansible.builtin.import_tasks: compare.yml

- name: Follow the inventory's addresses
  ansible.builtin.import_tasks: derive.yml

- name: Install the packages that the node needs
  ansible.builtin.include_tasks: packages.yml
  when: holdfast_found.missing_packages | length > 0

- name: Set up the virus scanner
  ansible.builtin.include_tasks: clamav.yml
  when: "'holdfast-clamd' in holdfast_units and not ansible_check_mode"

- name: Install and start nodes that do not run
  ansible.builtin.include_tasks: start.yml
  when: holdfast_plan.action == 'start' and not ansible_check_mode

- name: Change the members
  ansible.builtin.include_tasks: members.yml
  when: not ansible_check_mode

- name: Compare the firewall's rules
  ansible.builtin.include_tasks: firewall.yml
  when: ansible_check_mode and holdfast_firewall != '' and holdfast_found.version != ''

- name: Wait for the nodes that were started
  ansible.builtin.include_tasks: started.yml
  when: holdfast_plan.action == 'start' and not ansible_check_mode

- name: Have a moved node's certificate name its new address
  ansible.builtin.include_tasks: renew.yml
  when:
    - not ansible_check_mode
    - holdfast_own_change == 'move' or holdfast_status.warnings | default([]) | join is search('pki renew --node %s`' % holdfast_id)

# Commands and stores find the cluster by these.
- name: Update the controller's copy of the node file
  ansible.builtin.copy:
    content: "{{ holdfast_text }}"
    dest: "{{ holdfast_copy }}"
    mode: "0644"
  delegate_to: localhost
  become: false
  diff: false
  when: holdfast_own_change == 'add' or holdfast_copy | holdfast_is_copy_outdated(holdfast_text)
  vars:
    holdfast_copy: "{{ holdfast_cluster.directory }}/node-{{ holdfast_id }}.toml"

- name: Rotate the keys
  ansible.builtin.include_tasks: rotate.yml
  when: holdfast_rotated | length > 0

- name: Put the nodes in order
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: holdfast_in_turn
  loop: "{{ holdfast_clusters | holdfast_order(holdfast_statuses) | select('in', ansible_play_hosts) }}"
  changed_when: false

- name: Note that the node is prepared
  ansible.builtin.set_fact:
    holdfast_is_done: true
