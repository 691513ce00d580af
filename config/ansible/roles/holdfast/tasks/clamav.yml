---
- name: Allow our paths in AppArmor's profile of clamd
  ansible.builtin.lineinfile:
    path: /etc/apparmor.d/local/usr.sbin.clamd
    line: /run/holdfast-clamd/** rwk,
    create: true
    mode: "0644"

- name: Load that profile, where AppArmor is on
  ansible.builtin.command:
    argv: [apparmor_parser, --replace, /etc/apparmor.d/usr.sbin.clamd]
    removes: /sys/kernel/security/apparmor/profiles

- name: Read the state of freshclam
  ansible.builtin.systemd_service:
    name: clamav-freshclam
  register: holdfast_freshclam

# An operator who has masked it provides the signatures.
- name: Fetch virus signatures from now on
  ansible.builtin.systemd_service:
    name: clamav-freshclam
    state: started
    enabled: true
  when: holdfast_freshclam.status.LoadState != 'masked'
