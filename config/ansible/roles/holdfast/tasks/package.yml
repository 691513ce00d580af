---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ holdfast_package | expanduser }}"
    dest: /var/cache/holdfast.deb
    mode: "0644"
  diff: false

- name: Install the package
  ansible.builtin.apt:
    deb: /var/cache/holdfast.deb
    allow_downgrade: true
  diff: false

- name: Confirm the installed version
  ansible.builtin.command:
    argv: [/usr/bin/holdfast, --version]
  register: holdfast_installed
  changed_when: false
  failed_when: holdfast_installed.stdout != holdfast_version.stdout
