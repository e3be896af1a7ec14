"""Follows the migration page for a site that keeps Umami running beside the snippet."""
import shutil

import pytest

from conftest import ROOT
from test_examples import check_page

LAST_STEP = "### 3. Import up to that time\n"
BOTH_RECORD_A_VISIT = """```sh
tallyman project show mysite --json |
  jq '{api_key: .capture_token, event: "$pageview", distinct_id: "new"}' | curl -fsS -d @- http://127.0.0.1:8080/e/
echo "w,s9,v9,018d5f3a-0000-7000-8000-000000000099,shop.example,,,,,,/,,,,,1,,$(date -u '+%F %T')," >>export/events.csv
```
"""
EACH_VISITOR_COUNTS_ONCE = """```sh
tallyman query --project mysite --format csv 'SELECT count(), uniqExact(distinct_id) FROM events'
tallyman import mysite export/ --dry-run || [ $? = 2 ]
```
```text output
6,3
events.csv:7: the import overlaps
```
"""


@pytest.mark.costly
def test_the_order_of_the_migration_page_counts_no_visit_twice(make_server, workdir):
    (workdir / "export").mkdir()
    shutil.copy(ROOT / "tests/fuzz/corpus/import_convert/umami.csv", workdir / "export/events.csv")
    before, after = (ROOT / "docs/migrating.md").read_text().split(LAST_STEP)
    check_page(before + BOTH_RECORD_A_VISIT + after + EACH_VISITOR_COUNTS_ONCE, make_server, workdir)
