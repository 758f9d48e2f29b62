/* A library to preload. It spoils the fence's rules that rewrite frames, so that the kernel refuses them.
 * REFUSE=rules: all such rules. REFUSE=later: those that come with an interface. REFUSE=frames: the rewrite of each frame.
 * REFUSE=copies spoils `dup` instead, so that the kernel answers as if it lacked that module.
 * REFUSE=owner spoils the flags of persistent tables, which Linux refuses before 6.9.
 * REFUSE=closing refuses to destroy sockets, as a kernel without CONFIG_INET_DIAG_DESTROY does. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { BASE = 15, OFFSET = 23, LENGTH = 31, TRANSPORT_HEADER = 2, NO_HEADER = 9 };
enum { NEW_TABLE = 0x0a00, OWNER_PERSIST = 6, NO_FLAG = 0x80 };

static int is_number(const unsigned char *at, int type) { return at[0] == 8 && !at[1] && at[2] == type && !at[3]; }

static void spoil(const char *mode, unsigned char *at, size_t length) {
    for (unsigned char *end = at + length; at + 32 <= end; at += 4) {
        if (!strcmp(mode, "copies") && is_number(at, 1) && !memcmp(at + 4, "dup", 4)) at[4] = 'x';
        /* source register, base, offset, length */
        if (!is_number(at, 5) || !is_number(at + 8, 2) || !is_number(at + 16, 3) || !is_number(at + 24, 4)) continue;
        int is_address = at[LENGTH] == 16;
        if (!strcmp(mode, "rules") || (!strcmp(mode, "later") && is_address)) at[BASE] = NO_HEADER;
        if (!strcmp(mode, "frames") && !is_address) at[BASE] = TRANSPORT_HEADER, at[OFFSET] = 200;
    }
}

/* The flags are the last attribute of a new table. */
static void spoil_flags(struct nlmsghdr *message, int length) {
    for (; NLMSG_OK(message, length); message = NLMSG_NEXT(message, length)) {
        unsigned char *flags = (unsigned char *)message + message->nlmsg_len - 8;
        if (message->nlmsg_type == NEW_TABLE && is_number(flags, 2) && flags[7] == OWNER_PERSIST) flags[7] = NO_FLAG;
    }
}

static int destroys_socket(int fd, const struct nlmsghdr *message) {
    int protocol = 0;
    socklen_t size = sizeof protocol;
    getsockopt(fd, SOL_SOCKET, SO_PROTOCOL, &protocol, &size);
    return protocol == NETLINK_SOCK_DIAG && message->nlmsg_type == SOCK_DESTROY;
}

ssize_t sendto(int fd, const void *bytes, size_t length, int flags, const struct sockaddr *to, socklen_t size) {
    ssize_t (*real)(int, const void *, size_t, int, const struct sockaddr *, socklen_t) = dlsym(RTLD_NEXT, "sendto");
    if (!strcmp(getenv("REFUSE"), "closing") && destroys_socket(fd, bytes)) return errno = EOPNOTSUPP, -1;
    if (to && to->sa_family == AF_NETLINK) spoil(getenv("REFUSE"), (unsigned char *)bytes, length);
    if (to && to->sa_family == AF_NETLINK && !strcmp(getenv("REFUSE"), "owner")) spoil_flags((void *)bytes, (int)length);
    return real(fd, bytes, length, flags, to, size);
}
