---
# The line is written last, so a run that broke off before it is completed by the next.
- name: Look for our line in AppArmor's profile of clamd
  ansible.builtin.lineinfile: &apparmor_line
    path: /etc/apparmor.d/local/usr.sbin.clamd
    line: /run/holdfast-clamd/** rwk,
    create: true
    mode: "0644"
  check_mode: true
  register: holdfast_apparmor

- name: Set it up once # noqa: no-handler
  when: holdfast_apparmor is changed
  block:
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
      when: holdfast_freshclam.status.LoadState not in ['masked', 'not-found']

    - name: Allow our paths in that profile
      ansible.builtin.lineinfile: *apparmor_line

    - name: Load that profile, where AppArmor is on
      ansible.builtin.command:
        argv: [apparmor_parser, --replace, /etc/apparmor.d/usr.sbin.clamd]
        removes: /sys/kernel/security/apparmor/profiles
