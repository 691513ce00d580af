---
# Makes new keys on the controller. The next comparison finds that nodes and stores lack them.
- name: Make a new generation of keys
  delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Report the rotation
      ansible.builtin.debug:
        msg: "rotate: {{ holdfast_rotated | join(' and ') }} will get the keys of generation {{ holdfast_key_generation }}"
      changed_when: true

    - name: Require all machines
      ansible.builtin.assert:
        that: ansible_limit is not defined
        fail_msg: A new holdfast_key_generation needs all machines. Replace any that is lost, and run without --limit
        quiet: true

    - name: Put a new key first in each key file
      holdfast_add_key:
        paths: "{{ item }}"
        generation: "{{ holdfast_key_generation }}"
      loop: >-
        {{ hostvars | holdfast_key_groups(
          holdfast_rotated | map('extract', holdfast_clusters), holdfast_backup_key | default(''), holdfast_fleet_dir
        ) }}
      when: not ansible_check_mode

- name: Replace each certificate authority
  ansible.builtin.include_tasks: rotate_authority.yml
  loop: "{{ holdfast_rotated }}"
  loop_control:
    loop_var: holdfast_rotated_name
  when: not ansible_check_mode

- name: Ask the clusters with the new certificates
  ansible.builtin.import_tasks: statuses.yml
  delegate_to: localhost
  become: false
  run_once: true

- name: Compare each node with the new keys
  ansible.builtin.include_tasks: compare.yml
  when: not ansible_check_mode
