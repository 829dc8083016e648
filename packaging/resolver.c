/* Linked into the static programs by scripts/link-static.sh.
 *
 * A static glibc still obeys /etc/nsswitch.conf. It has `files` and `dns` built in since 2.34, but loads
 * any other source (mdns4_minimal, resolve, myhostname) from the machine, together with that machine's
 * libc, which can crash if it is another version. So these programs ask the built-in sources only. */

#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "static programs need glibc 2.34 to resolve names; use: make dist STATIC=no"
#endif

__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("services", "files");
}
