---
# Makes the one change of members that `holdfast_change` names. A moved node has its new address already.
- name: Drain the node that is replaced, if it still runs
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", node, drain, "{{ holdfast_change.removed }}", --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  register: holdfast_drained
  changed_when: holdfast_drained.rc == 0
  failed_when: false
  when: holdfast_own_change == 'add' and holdfast_change.removed > 0

# The rules no longer admit the replaced node, and first admit a new address.
- name: Load the firewall
  ansible.builtin.include_tasks: firewall.yml
  when: holdfast_firewall != ''

- name: See the new node listen, before another makes way for it
  when: holdfast_own_change == 'add'
  block:
    - name: Wait for its peer port
      ansible.builtin.wait_for:
        host: "{{ holdfast_member.host }}"
        port: 2510
        timeout: "{{ holdfast_retries | int * 2 }}"
  rescue:
    - name: Say why it does not
      ansible.builtin.include_tasks: fail_with_journal.yml
      vars:
        holdfast_failure: The new node did not start
        holdfast_failed_unit: holdfast

- name: Remove the node that is replaced
  when: holdfast_own_change == 'add' and holdfast_change.removed > 0
  delegate_to: localhost
  become: false
  block:
    - name: Remove it from the cluster
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", cluster, remove, "{{ holdfast_change.removed }}", --config, "{{ holdfast_cluster.config }}"]
      changed_when: true

    - name: Say what is left to do for its machine
      ansible.builtin.debug:
        msg: >-
          Node {{ holdfast_change.removed }} is removed. Wipe its disk, which may still hold mail and keys.
          {{ '' if holdfast_rotated else 'If that was stolen, raise holdfast_key_generation.' }}

- name: Add the new node, or correct a node's labels
  ansible.builtin.command:
    argv: >-
      {{ [holdfast_program, 'cluster', 'add' if holdfast_own_change == 'add' else 'update', holdfast_id | string]
        + (holdfast_member | holdfast_address_options if holdfast_own_change == 'add' else [])
        + holdfast_member | holdfast_label_options + ['--config', holdfast_cluster.config] }}
  delegate_to: localhost
  become: false
  changed_when: true
  when: holdfast_own_change in ['add', 'relabel']
