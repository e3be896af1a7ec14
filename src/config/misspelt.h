/* misspelt: finds an environment variable that is no setting, but was probably meant as one.
 *
 * Other unknown variables are only logged, because Kubernetes, Docker and operators' scripts use
 * the prefix TALLYMAN_ too. tests/blackbox/server/test_misspelt_variables.py has the cases. */
#ifndef CONFIG_MISSPELT_H
#define CONFIG_MISSPELT_H

#include "base/err.h"

/* Returns ERR_USAGE for the first such variable, and names the setting. It prints no value. */
int misspelt_check_environment(struct err *e) MUST_CHECK;

#endif
