/* Preloaded into a test shard. The engine library aborts when another server resets an idle TCP
 * connection, as it may after cancelling a query, where clickhouse-server only logs the error. So
 * on connections to TCP_PORT, a reset reads as the end of the stream. */
#include <errno.h>
#include <netinet/in.h>
#include <stddef.h>
#include <sys/socket.h>

#ifndef TCP_PORT
#define TCP_PORT 9000
#endif

ssize_t recv(int fd, void *data, size_t size, int flags)
{
    ssize_t received = recvfrom(fd, data, size, flags, NULL, NULL);
    struct sockaddr_in local = {0};
    socklen_t len = sizeof local;

    if (received < 0 && errno == ECONNRESET &&
        getsockname(fd, (struct sockaddr *)&local, &len) == 0 &&
        ntohs(local.sin_port) == TCP_PORT) {
        return 0;
    }
    return received;
}
