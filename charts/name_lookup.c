// Makes a static binary look up hosts only in /etc/hosts and DNS, and users only in /etc/passwd. charts/images links it.
//
// Otherwise glibc follows /etc/nsswitch.conf, and loads the modules of the machine, such as those of systemd and mDNS. They
// need the machine's own glibc, and can crash a process that contains another one.

#include <nss.h>

[[gnu::constructor]] static void use_built_in_lookups(void) {
    // These calls fail only without memory.
    (void)__nss_configure_lookup("hosts", "files dns");
    (void)__nss_configure_lookup("passwd", "files");
}
