/* A webhook request in the Standard Webhooks format. Each attempt is signed again. */
#include <openssl/hmac.h>

#include "base/base64.h"
#include "base/hash.h"
#include "os/os.h"
#include "pipeline/webhook.h"

#define TIMEOUT_MS         15000
#define RESPONSE_BYTES_MAX (64u << 10)

static void put_signature(struct buf *headers, struct slice secret, struct slice content)
{
    uint8_t mac[SHA256_LEN] = {0};

    if (HMAC(EVP_sha256(), secret.ptr, (int)secret.len, (const uint8_t *)content.ptr, content.len,
             mac, NULL) == NULL) {
        headers->failed = true;
    }
    buf_put_cstr(headers, " v1,");
    base64_put(headers, slice_of(mac, sizeof mac), BASE64_STANDARD_PADDED);
}

int webhook_post(struct pipeline_run *run, const struct page *page, size_t first, size_t count,
                 bool batch, struct net_answer *response, struct err *e)
{
    const struct item *items = page_item(page, first);
    unsigned long long now = os_clock_real_ms() / 1000;
    struct buf content = {0}, headers = {0}; /* the signed content is "ID.TIMESTAMP.BODY" */
    char batch_id[MESSAGE_ID_SIZE];
    const char *id = batch ? batch_id : items[0].id;

    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(&content, items[i].id);
    }
    message_id(batch_id, run->row.name, buf_slice(&content));
    content.len = 0;
    buf_printf(&content, "%s.%llu.", id, now);
    size_t body_start = content.len;
    buf_put_cstr(&content, batch ? "{\"type\":\"batch\",\"items\":[" : "");
    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(&content, i > 0 ? "," : "");
        buf_put(&content, page->text.ptr + items[i].offset, items[i].size);
    }
    buf_put_cstr(&content, batch ? "]}" : "");

    buf_printf(&headers,
               "Content-Type: application/json\n"
               "webhook-id: %s\nwebhook-timestamp: %llu\nwebhook-signature:",
               id, now);
    put_signature(&headers, run->secrets[SECRET_CURRENT], buf_slice(&content));
    if (run->secrets[SECRET_PREVIOUS].len > 0) {
        put_signature(&headers, run->secrets[SECRET_PREVIOUS], buf_slice(&content));
    }
    buf_put_char(&headers, '\n');

    const struct relay_request request = {.method = "POST",
                                          .url = run->secrets[SECRET_URL].ptr,
                                          .headers = buf_slice(&headers),
                                          .body = slice_from(buf_slice(&content), body_start),
                                          .timeout_ms = TIMEOUT_MS,
                                          .response_bytes_max = RESPONSE_BYTES_MAX};
    int r = content.failed || headers.failed
                ? err_set(e, ERR_NO_MEMORY, "out of memory for a request")
                : pipeline_request(run, &request, response, e);
    buf_free(&content);
    buf_free(&headers);
    return r;
}
