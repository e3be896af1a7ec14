-- The names of pages. marked_page(text) is the name of the page's group behind the mark \x01, or else the page itself.

-- name: without the mark
replaceRegexpOne({{marked page}}, '^\x01', '')

-- A segment becomes :id if it has an email address or a token. A token is a run of at least 12 letters and digits, with a
-- digit. Below 20 characters it must also be hexadecimal or have both cases, so that /iphone15promax keeps its name.
--
-- RE2 has no lookahead, so the first step writes each long run twice, as \x02 RUN \x03 RUN \x04. The second tests one
-- copy for the digit and the other for the rest, and the third restores what is left. The first step also takes a %XX or
-- a group's name whole, so that no run starts inside them.
-- name: for viewers
replaceRegexpAll(replaceRegexpAll(replaceRegexpAll({{marked page}},
  '(?s)^\x01.*|%(?:25)?[[:xdigit:]]{2}|[[:alnum:]]{12,}', '\x02\\0\x03\\0\x04'),
  '/(?:{{up to an email address}}|[^/]*{{token}})[^/#]*', '/:id'),
  '\x02[^\x03]*\x03\x01?|\x04', '')
-- name: up to an email address
[^/]+(?:@|\x02%(?:25)?40)[^/]+(?:[.]|%2[Ee]\x04)[[:alpha:]]{2}
-- name: token
\x02[[:alpha:]]*[0-9][[:alnum:]]*\x03(?:[[:alnum:]]{20}|[[:xdigit:]]+\x04|[[:alnum:]]*(?:[a-z][0-9]*[A-Z]|[A-Z][0-9]*[a-z]))
