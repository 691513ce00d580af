---
- name: Copy the firewall's rules
  ansible.builtin.copy:
    src: "{{ holdfast_firewall | expanduser }}"
    dest: "{{ holdfast_etc }}/firewall.nft"
    mode: "0644"
    validate: /usr/sbin/nft --check --file %s

# Loading them again changes nothing, and mends rules that were flushed.
- name: Load them
  ansible.builtin.systemd_service:
    name: holdfast-firewall
    state: reloaded
  changed_when: false
  when: not ansible_check_mode
