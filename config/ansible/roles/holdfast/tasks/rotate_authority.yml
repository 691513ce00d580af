---
- name: Replace the authority of {{ holdfast_rotated_name }}
  delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Give its nodes and operators new keys
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", pki, rotate-ca, --new-keys, --config, "{{ holdfast_clusters[holdfast_rotated_name].config }}"]
      changed_when: true

    - name: Note its generation
      ansible.builtin.copy:
        content: "{{ holdfast_key_generation }}"
        dest: "{{ holdfast_clusters[holdfast_rotated_name].directory }}/pki/generation"
        mode: "0644"
