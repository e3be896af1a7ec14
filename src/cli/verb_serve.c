/* tallyman serve: reads the settings and runs the server. */
#include "cli/verbs.h"
#include "server/serve.h"
#include "term/output.h"

int verb_serve(int argc, char **argv)
{
    struct config c;
    struct err e = {0};
    int code = EXIT_DONE;
    if (!config_begin(&c, "serve",
                      "Runs the server. The data directory is created if it does not exist.\n",
                      argc, argv, &code)) {
        return code;
    }
    int r = serve_run(&c, &e);
    if (r != 0) {
        output_error("serve", "%s", e.text);
        output_disk_remedy("serve", e.os_errno);
        code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    config_free(&c);
    return code;
}
