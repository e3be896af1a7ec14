/* filename: a name is a stem and an extension. The extension is kept as it is; the stem is cleaned
 * one character at a time and shortened to fit. */
#include "store/destination/filename.h"

#include <stdio.h>

#include "json/scan.h"

#define EXTENSION_BYTES_MAX 32

static bool is_alphanumeric(uint32_t c)
{
    return (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
}

/* Removes the first character from `text` and returns it. An invalid byte is returned as 0. */
static uint32_t take_character(struct slice *text)
{
    uint32_t c = (unsigned char)text->ptr[0];
    unsigned size = c < 0x80 ? 1 : scan_utf8(text->ptr, text->ptr + text->len);

    if (size > 1) {
        c &= 0x7fu >> size;
    }
    for (unsigned i = 1; i < size; i++) {
        c = c << 6 | ((unsigned char)text->ptr[i] & 0x3fu);
    }
    *text = slice_from(*text, size == 0 ? 1 : size);
    return size == 0 ? 0 : c;
}

/* Stored plans are validated with this set, so it may grow but must never shrink. */
static bool is_allowed(uint32_t c)
{
    /* Controls, spaces, and the invisible and bidirectional marks that can disguise a name. */
    static const uint32_t excluded[][2] = {
        {0x80, 0xa0},     {0xad, 0xad},     {0x61c, 0x61c},   {0x2000, 0x200b}, {0x200e, 0x200f},
        {0x2028, 0x202f}, {0x205f, 0x206f}, {0x3000, 0x3000}, {0xfeff, 0xfeff}, {0xfff9, 0xffff}};

    for (size_t i = 0; i < sizeof excluded / sizeof *excluded; i++) {
        if (c >= excluded[i][0] && c <= excluded[i][1]) {
            return false;
        }
    }
    return c >= 0x80 || is_alphanumeric(c) || c == '.' || c == '_' || c == '-';
}

bool filename_characters_allowed(struct slice name)
{
    while (name.len > 0) {
        if (!is_allowed(take_character(&name))) {
            return false;
        }
    }
    return true;
}

static struct slice nth_field(const char *list, uint32_t index)
{
    for (; index > 0; index--) {
        list += strcspn(list, ",") + 1;
    }
    return slice_of(list, strcspn(list, ","));
}

/* Our own table, because iconv's result depends on the locale and a name must be reproducible. */
static struct slice transliterate(uint32_t c)
{
    static const char latin[] = /* U+00C0 to U+017F, 32 on a line */
        "A,A,A,A,A,A,AE,C,E,E,E,E,I,I,I,I,D,N,O,O,O,O,O,x,O,U,U,U,U,Y,Th,ss,"
        "a,a,a,a,a,a,ae,c,e,e,e,e,i,i,i,i,d,n,o,o,o,o,o,_,o,u,u,u,u,y,th,y,"
        "A,a,A,a,A,a,C,c,C,c,C,c,C,c,D,d,D,d,E,e,E,e,E,e,E,e,E,e,G,g,G,g,"
        "G,g,G,g,H,h,H,h,I,i,I,i,I,i,I,i,I,i,IJ,ij,J,j,K,k,k,L,l,L,l,L,l,L,"
        "l,L,l,N,n,N,n,N,n,n,N,n,O,o,O,o,O,o,OE,oe,R,r,R,r,R,r,S,s,S,s,S,s,"
        "S,s,T,t,T,t,T,t,U,u,U,u,U,u,U,u,U,u,U,u,W,w,Y,y,Y,Z,z,Z,z,Z,z,s";
    static const char cyrillic[] = /* U+0400 to U+045F */
        "E,E,Dj,G,Ye,Dz,I,Yi,J,Lj,Nj,C,K,I,U,Dz,"
        "A,B,V,G,D,E,Zh,Z,I,I,K,L,M,N,O,P,R,S,T,U,F,Kh,Ts,Ch,Sh,Shch,,Y,,E,Yu,Ya,"
        "a,b,v,g,d,e,zh,z,i,i,k,l,m,n,o,p,r,s,t,u,f,kh,ts,ch,sh,shch,,y,,e,yu,ya,"
        "e,e,dj,g,ye,dz,i,yi,j,lj,nj,c,k,i,u,dz";

    if (c >= 0xc0 && c <= 0x17f) {
        return nth_field(latin, c - 0xc0);
    }
    if (c >= 0x400 && c <= 0x45f) {
        return nth_field(cyrillic, c - 0x400);
    }
    bool combining_accent = c >= 0x300 && c <= 0x36f;
    return combining_accent ? SLICE("") : SLICE("_");
}

/* Where the extension starts: it is every trailing ".word", as in ".warc.zst". */
static size_t extension_offset(struct slice name)
{
    size_t offset = name.len;

    for (size_t end = name.len; end > 1 && name.len - end < EXTENSION_BYTES_MAX; end--) {
        char c = name.ptr[end - 1];
        if (c == '.' && end < offset) {
            offset = end - 1;
        } else if (!is_alphanumeric((unsigned char)c)) {
            break;
        }
    }
    return offset;
}

/* Returns the number of bytes written, at most `room`. *cut is set if the stem did not fit. */
static size_t clean_stem(struct slice stem, bool ascii, char *out, size_t room, bool *cut)
{
    size_t size = 0;

    *cut = false;
    while (stem.len > 0) {
        const char *start = stem.ptr;
        uint32_t c = take_character(&stem);
        struct slice text = slice_of(start, (size_t)(stem.ptr - start));

        if (!is_allowed(c)) {
            text = SLICE("_");
        } else if (ascii && c >= 0x80) {
            text = transliterate(c);
        }
        if (size == 0 && (c == '.' || (ascii && slice_eq(text, SLICE("_"))))) {
            continue;
        }
        if (text.len > room - size) {
            *cut = true;
            break;
        }
        memcpy(out + size, text.ptr, text.len);
        size += text.len;
    }
    return size;
}

void filename_clean(struct slice declared, const char *fallback, unsigned options,
                    char out[DELIVERY_FILENAME_MAX + 1])
{
    struct slice stem = slice_of(declared.ptr, extension_offset(declared));
    struct slice extension = slice_from(declared, stem.len);
    const char *mark = (options & FILENAME_MARK_STEM) != 0 ? "_" : "";
    size_t room = DELIVERY_FILENAME_MAX - extension.len - strlen(mark);
    size_t size;

    for (;;) { /* outer folders give way to the file's own name */
        bool cut;
        size = clean_stem(stem, (options & FILENAME_ASCII) != 0, out, room, &cut);
        const char *slash = cut ? memchr(stem.ptr, '/', stem.len - 1) : NULL;
        if (slash == NULL) {
            break;
        }
        stem = slice_from(stem, (size_t)(slash - stem.ptr) + 1);
    }
    (void)snprintf(out + size, DELIVERY_FILENAME_MAX + 1 - size, "%s%s%.*s",
                   size == 0 ? fallback : "", mark, (int)extension.len, extension.ptr);
}
