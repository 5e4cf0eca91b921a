/*
 * Replaces the function by which Lua finds or makes a string, so that it uses the hash of string_hash.rs.
 *
 * build.rs names this file as LUA_USER_H, which lua.h includes. It has an effect only in lstring.c.
 */
#ifdef lstring_c

/* Lua's internal headers need these types, which lua.h declares further down. The compiler checks that both agree. */
struct lua_Debug;
typedef LUA_NUMBER lua_Number;
typedef void (*lua_Hook)(lua_State *, struct lua_Debug *);

#include "lstring.h"

unsigned int ringkv_lua_string_hash(const char *bytes, size_t length);

/* lstring.c defines it. It allocates a string and adds it to the table. */
static TString *newlstr(lua_State *state, const char *bytes, size_t length, unsigned int hash);

TString *luaS_newlstr(lua_State *state, const char *bytes, size_t length) {
    const unsigned int hash = ringkv_lua_string_hash(bytes, length);
    const stringtable *table = &G(state)->strt;
    for (GCObject *entry = table->hash[lmod(hash, table->size)]; entry; entry = entry->gch.next) {
        TString *known = &entry->ts;
        if (known->tsv.hash != hash || known->tsv.len != length || memcmp(getstr(known), bytes, length) != 0) {
            continue;
        }
        /* The collector may have found it unused, and must not free it now. */
        if (isdead(G(state), entry)) {
            changewhite(entry);
        }
        return known;
    }
    return newlstr(state, bytes, length, hash);
}

/* Lua's own definition follows. Nothing calls it by this name, so the linker drops it. */
#define luaS_newlstr luaS_newlstr_unused

#endif
