-- The names of pages. marked_page(text) is the name of the page's group behind the mark \x01, or else the page itself.

-- name: without the mark
replaceRegexpOne({{marked page}}, '^\x01', '')

-- A campaign tag or an event's name with an email address becomes :id. So does a screen's name, which has no slash before it.
-- The site script writes ref= before a source that can be a person's name.
-- name: text for viewers
replaceRegexpOne(text, '(?s)^(?:(ref=)|.*{{email address}}).*', '\\1:id')
-- name: page for viewers
replaceRegexpOne({{for viewers}}, '^[^/]*{{email address}}[^/]*', ':id')
-- name: email address
[^/\\s](?:@|%(?:25)?40)[^/\\s]+(?:[.]|%2[Ee])\\pL{2}

-- A segment becomes :id if it has an email address or a token. A token is a run of at least 12 letters and digits, with a
-- digit. Below 20 characters it must also be hexadecimal or have both cases, so that /iphone15promax keeps its name.
--
-- RE2 has no lookahead, so the first step writes each long run twice, as \x02 RUN \x03 RUN \x04. The second tests one
-- copy for the digit and the other for the rest, and the third restores what is left. The first step also takes a %XX or
-- a group's name whole, so that no run starts inside them.
-- name: for viewers
replaceRegexpAll(replaceRegexpAll(replaceRegexpAll({{without jumbles}},
  '(?s)^\x06?\x01.*|%(?:25)?[[:xdigit:]]{2}|[[:alnum:]]{12,}', '\x02\\0\x03\\0\x04'),
  '/(\x05?)(?:{{up to an email address}}|[^/]*{{token}})[^/#]*', '/\\1:id'),
  '\x02[^\x03]*\x03\x06?\x01?|/\x05|[\x04\x06]', '')

-- Tokens also have - and _, or no digit. So a run of 16 letters, digits, - and _ is a token too if its case changes twice
-- in a way that it does not in words. The first step marks such runs with \x06.
-- name: without jumbles
replaceRegexpAll(replaceRegexpAll({{titles apart}},
  '(?s)^\x01.*|%(?:25)?[[:xdigit:]]{2}|[\\w-]{16,}', '\x06\\0'),
  '/(\x05?)[^/]*\x06(?:[\\w-]*(?:{{odd change of case}})){2}[^/#]*', '/\\1:id')
-- name: odd change of case
{{odd capital}}|[A-Z]{2}[a-z]{1,2}(?:[A-Z0-9_]|\\b)|[a-z][0-9]+[A-Z]|[A-Z][0-9]+[a-z]|[0-9][a-z]{1,2}[A-Z]|[0-9][A-Z]+[a-z][A-Z0-9]
-- After a small letter, it begins neither a word nor a final acronym, as in MySQL.
-- name: odd capital
[a-z][A-Z](?:(?:[a-z]|[b-df-hj-np-tv-xz]{2})(?:[A-Z0-9_]|\\b)|[A-Z]+[a-z0-9]|[A-Z]{4}|[0-9_]|\\b)

-- The words at the start of a segment become a segment of their own, so that they stay if an ID follows. The last step
-- removes the separator /\x05 again. A group's name, and a segment that may be an email address, are not divided.
-- name: titles apart
replaceRegexpAll({{values apart}},
  '(?s)^\x01.*|/[^/]*(?:@|%(?:25)?40)[^/]*|/(?:(?:[[:alnum:].]{1,11}[_-])+{{word}})?(?:{{short word}})*{{word}}(?:{{word}}|{{short word}})*',
  '\\0/\x05')
-- Each value of a query becomes a segment too.
-- name: values apart
replaceRegexpAll({{marked page}}, '([?&][^=/#?& ]*=)([^&# ]*)', '/\x05\\1/\x05\\2')
-- It has three or more letters. One of them is not hexadecimal, so no part of a UUID is a word.
-- name: word
(?:(?:[A-Z]?[a-f]*{{rare letter}}{{letter}}{2,}|[A-Za-f][a-f]*{{rare letter}}{{letter}}|[A-Za-f][a-f]+{{rare letter}})[_-]+)
-- name: rare letter
(?:[g-z]|[^[:ascii:]]|%[89A-F][[:xdigit:]])
-- name: letter
(?:[a-f]|{{rare letter}})
-- name: short word
(?:[A-Z]?[a-z]{1,7}|[A-Z]{1,4}|[0-9]{1,4})[_-]+
-- name: up to an email address
[^/]*[^/\x06]\x06?(?:@|\x02%(?:25)?40)[^/]+(?:[.]|%2[Ee]\x04)[[:alpha:]]{2}
-- name: token
\x02[[:alpha:]]*[0-9][[:alnum:]]*\x03(?:[[:alnum:]]{20}|[[:xdigit:]]+\x04|[[:alnum:]]*(?:[a-z][0-9]*[A-Z]|[A-Z][0-9]*[a-z]))
