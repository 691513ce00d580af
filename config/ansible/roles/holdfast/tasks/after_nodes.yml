---
# An unreachable node ends only the plays of the nodes.
- name: Stop unless the nodes' steps have succeeded
  ansible.builtin.assert:
    that: holdfast_unfinished | length == 0
    fail_msg: The steps of the nodes have failed; see above. Leave out an unreachable one with --limit '!NAME'
    quiet: true
