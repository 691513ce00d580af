---
- name: Derive the DNS records and the firewall's rules
  delegate_to: localhost
  become: false
  run_once: true
  when: holdfast_home != ''
  block:
    - name: Write dns.zone and firewall.nft
      ansible.builtin.command:
        argv: "{{ [holdfast_program, 'inventory', holdfast_home | expanduser] + holdfast_options }}"
      vars:
        holdfast_options: >-
          {{ (['--dry-run'] if ansible_check_mode else [])
             + (['--dkim-from', holdfast_cluster.config] if holdfast_asks_for_dkim | default(false) else []) }}
      check_mode: false
      register: holdfast_derived
      changed_when: holdfast_derived.stdout != ''
      failed_when:
        - holdfast_derived.rc != 0
        # The package of a rollback may be older than the command.
        - "'unrecognized subcommand' not in holdfast_derived.stderr"
        # A check may come before the service has ever run.
        - not (ansible_check_mode and holdfast_asks_for_dkim | default(false))

    - name: Show what has changed
      ansible.builtin.debug:
        msg: "{{ holdfast_derived.stdout }}"
      when: holdfast_derived.stdout != ''
