---
- name: Read the package and the clusters
  delegate_to: localhost
  become: false
  run_once: true
  check_mode: false
  block:
    - name: Unpack the package's program
      ansible.builtin.command:
        argv: [dpkg-deb, --extract, "{{ holdfast_package | expanduser }}", "{{ holdfast_unpacked }}"]
      changed_when: false

    - name: Read its version
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", --version]
      register: holdfast_version
      changed_when: false

    - name: List the clusters
      ansible.builtin.set_fact:
        holdfast_clusters: "{{ hostvars | holdfast_layout(groups.holdfast, holdfast_fleet_dir) }}"

    - name: Ask the clusters
      ansible.builtin.import_tasks: statuses.yml
