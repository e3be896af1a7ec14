// The IDs that the server gives to visitors without a cookie, for a day.

export const DAILY_PREFIX = 'cookieless_';

/** @param {string} id */
export const isDailyId = (id) => id.startsWith(DAILY_PREFIX);
