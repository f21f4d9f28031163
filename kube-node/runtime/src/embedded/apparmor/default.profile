# The profile of containers that name none. A container keeps to its own files by its mount namespace, so files are allowed,
# but for those through which the kernel that all containers share could be changed or read.
profile kube-default flags=(attach_disconnected, mediate_deleted) {
  capability,
  file,
  network,
  unix,
  umount,
  deny mount,

  # Containers may signal and inspect each other as far as they see each other, and the node may end them.
  signal (send, receive) peer=kube-default,
  signal (receive) peer=unconfined,
  signal (receive) peer=AGENT,
  ptrace (trace, tracedby, read, readby) peer=kube-default,

  # In /proc only the directories of processes and the sysctls of namespaces are writable.
  deny /proc/* w,
  deny /proc/[^0-9s]*/** w,
  deny /proc/{scsi,spl,sysvipc}/** w,
  deny /proc/sys/{abi,crypto,debug,dev,fs,sunrpc,user,vm}/** w,
  deny /proc/sys/kernel/{[^s]**,s[^h]**,sh[^m]**} w,
  deny /proc/{kcore,kmem,mem,sysrq-trigger} rwlk,

  # In /sys only cgroups are.
  deny /sys/[^f]*/** wlkx,
  deny /sys/fs/{[^c]*,c[^g]*}/** wlkx,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwlkx,
}
