---
- name: Report missing packages
  ansible.builtin.debug:
    msg: "install: {{ holdfast_found.missing_packages | join(', ') }}"
  changed_when: true

- name: Install them
  when: not ansible_check_mode
  block:
    # With pipelining, `lineinfile` and `uri` would create it with a warning.
    - name: Create Ansible's temporary directory
      ansible.builtin.file:
        path: ~/.ansible/tmp
        state: directory
        mode: "0700"

    # The distribution's rspamd contacts its maker, and its clamd takes a gigabyte.
    - name: Mask the distribution's own scanners
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        masked: true
      loop: "{{ holdfast_found.missing_packages | holdfast_units_to_mask }}"

    - name: Install the missing packages
      ansible.builtin.apt:
        name: "{{ holdfast_found.missing_packages }}"
        install_recommends: false
        update_cache: true
      diff: false
