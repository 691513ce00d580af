---
- name: Note that the node is in this run
  ansible.builtin.set_fact:
    holdfast_is_done: false

- name: Prepare the controller
  ansible.builtin.import_tasks: controller.yml

- name: Compare each node with the inventory
  ansible.builtin.import_tasks: compare.yml

- name: Install the packages that the node needs
  ansible.builtin.include_tasks: packages.yml
  when: holdfast_found.missing_packages | length > 0

- name: Set up the virus scanner
  ansible.builtin.include_tasks: clamav.yml
  when: "'holdfast-clamd' in holdfast_units and not ansible_check_mode"

- name: Install and start nodes that do not run
  ansible.builtin.include_tasks: start.yml
  when: holdfast_plan.action == 'start' and not ansible_check_mode

- name: Put the nodes in order
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: holdfast_in_turn
  loop: "{{ holdfast_clusters | holdfast_order(holdfast_statuses) | select('in', ansible_play_hosts) }}"
  changed_when: false

- name: Note that the node is prepared
  ansible.builtin.set_fact:
    holdfast_is_done: true
