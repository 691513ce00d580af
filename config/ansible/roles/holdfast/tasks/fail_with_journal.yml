---
- name: Read the unit's last lines
  ansible.builtin.command:
    argv: [journalctl, --unit, "{{ holdfast_failed_unit }}", --lines=12, --output=cat, --no-pager]
  register: holdfast_journal
  changed_when: false
  failed_when: false

- name: Fail with them
  ansible.builtin.fail:
    msg: "{{ [holdfast_failure ~ '. The journal of ' ~ holdfast_failed_unit ~ ' ends:'] + holdfast_journal.stdout_lines | default([]) }}"
