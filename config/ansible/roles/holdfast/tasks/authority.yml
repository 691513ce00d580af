---
- name: Create authorities on the controller
  delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Create the directory of secrets
      ansible.builtin.file:
        path: "{{ holdfast_fleet_dir }}"
        state: directory
        mode: "0700"

    - name: Ask git whether it would track that directory # noqa: command-instead-of-module
      ansible.builtin.command:
        argv: [git, -C, "{{ holdfast_fleet_dir }}", check-ignore, --quiet, .]
      register: holdfast_ignored
      changed_when: false
      failed_when: false

    - name: Keep secrets out of version control
      ansible.builtin.assert:
        that: ansible_check_mode or holdfast_ignored.rc != 1
        fail_msg: "{{ holdfast_fleet_dir }} is under version control; set holdfast_secrets to another directory"
        quiet: true

    - name: Create the authority and the bundles
      ansible.builtin.command:
        argv: >-
          {{ [holdfast_program, 'init', holdfast_clusters[item].directory, '--fleet', '--bundle']
            + ['--datacenter', holdfast_clusters[item].datacenter]
            + (['--name', item] if item != holdfast_clusters[item].datacenter else [])
            + holdfast_clusters[item].nodes.values() | map(attribute='option') | list }}
        creates: "{{ holdfast_clusters[item].directory }}/pki"
      loop: "{{ holdfast_running_clusters }}"
      when: not holdfast_clusters[item].id

    - name: List the clusters again
      ansible.builtin.set_fact:
        holdfast_clusters: "{{ hostvars | holdfast_layout(groups.holdfast, holdfast_fleet_dir) }}"
