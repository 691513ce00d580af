---
- name: Copy the files that the settings name
  ansible.builtin.copy:
    src: "{{ holdfast_files[item] | expanduser }}"
    dest: "{{ holdfast_etc }}/{{ item }}"
    # The scanners have users of their own.
    owner: "{{ 'root' if item.startswith('filter/') else 'holdfast' }}"
    group: holdfast
    mode: "{{ '0644' if item.startswith('filter/') else '0600' }}"
  loop: "{{ holdfast_found.stale_files }}"
  diff: false
  no_log: true

- name: Write the node file
  ansible.builtin.copy:
    content: "{{ holdfast_text }}"
    dest: "{{ holdfast_etc }}/node.toml"
    owner: root
    group: holdfast
    mode: "0644"

- name: Install the node's certificate and key
  when: not holdfast_found.has_certificates or holdfast_keys.needs_bundle or holdfast_own_change == 'add'
  block:
    - name: Copy the bundle
      ansible.builtin.copy:
        src: "{{ holdfast_cluster.directory }}/node-{{ holdfast_id }}.tar"
        dest: "{{ holdfast_etc }}/bundle.tar"
        mode: "0600"
      diff: false
      no_log: true

    - name: Unpack the bundle
      ansible.builtin.command:
        argv: [/usr/bin/holdfast, install, "{{ holdfast_etc }}/bundle.tar", --replace-certificates]
      changed_when: true

  always:
    - name: Delete the bundle
      ansible.builtin.file:
        path: "{{ holdfast_etc }}/bundle.tar"
        state: absent
      diff: false

- name: Copy the key files
  ansible.builtin.copy:
    src: "{{ holdfast_cluster.directory }}/{{ item }}"
    dest: "{{ holdfast_etc }}/{{ item }}"
    group: holdfast
    mode: "0640"
  loop: "{{ holdfast_keys.stale }}"
  diff: false
  no_log: true
