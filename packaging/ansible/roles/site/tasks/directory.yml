---
# Root may not change the owner of a directory on NFS, so a writable one stays as it is.
- name: Check that Holdfast's user can write to {{ holdfast_writable }}
  ansible.builtin.command:
    argv: [runuser, -u, holdfast, --, test, -w, "{{ holdfast_writable }}"]
  become: true
  register: holdfast_access
  changed_when: false
  failed_when: holdfast_access.rc not in [0, 1]

- name: Give Holdfast's user the directory {{ holdfast_writable }}
  ansible.builtin.file:
    path: "{{ holdfast_writable }}"
    state: directory
    owner: holdfast
    mode: u+rwx
  become: true
  when: holdfast_access.rc == 1
