/* Limits on resources are the operator's choice and stay in force, but must fail a statement
 * instead of shortening its result. Delivery sends only the settings that it needs, because a
 * constraint on any of them blocks it. A statement's own SETTINGS clause overrides this list. */
#include "events/clickhouse/fixed_settings.h"

#include "net/net.h"

#define QUERIES (FOR_STATEMENTS | FOR_READERS)
#define RESULTS (QUERIES | FOR_SELF_TEST)
#define WRITES  (FOR_ROWS | FOR_STATEMENTS)
#define SCHEMA  (FOR_TABLE_CHECK | FOR_STATEMENTS)

const struct fixed_setting fixed_settings[] = {
    /* Not for requests: ClickHouse may skip a parameter that equals the profile's value, and this
     * would then change that setting. */
    {"compatibility", "", FOR_READERS},

    /* The meaning of SQL */
    {"dialect", "clickhouse", QUERIES | FOR_TABLE_CHECK | FOR_ROWS},
    {"allow_experimental_analyzer", "1", QUERIES | FOR_TABLE_CHECK},
    {"prefer_column_name_to_alias", "0", RESULTS | FOR_TABLE_CHECK},
    {"enable_global_with_statement", "1", QUERIES},
    {"enable_scopes_for_with_statement", "1", FOR_READERS},
    {"enable_order_by_all", "1", QUERIES},
    {"enable_positional_arguments", "1", QUERIES},
    {"asterisk_include_alias_columns", "0", QUERIES},
    {"asterisk_include_materialized_columns", "0", QUERIES},
    {"join_use_nulls", "0", RESULTS},
    {"join_default_strictness", "ALL", RESULTS},
    {"any_join_distinct_right_table_keys", "0", QUERIES},
    {"group_by_use_nulls", "0", RESULTS},
    {"force_grouping_standard_compatibility", "1", RESULTS},
    {"aggregate_functions_null_for_empty", "0", RESULTS | FOR_TABLE_CHECK},
    {"empty_result_for_aggregation_by_empty_set", "0", RESULTS | FOR_TABLE_CHECK},
    {"count_distinct_implementation", "uniqExact", QUERIES},
    {"transform_null_in", "0", QUERIES},
    {"cast_keep_nullable", "0", QUERIES},
    {"short_circuit_function_evaluation", "enable", QUERIES},
    {"enable_extended_results_for_datetime_functions", "0", QUERIES},
    {"date_time_overflow_behavior", "ignore", QUERIES},
    {"session_timezone", "UTC", QUERIES},
    {"date_time_input_format", "best_effort", FOR_READERS},
    {"cast_string_to_date_time_mode", "best_effort", FOR_READERS},

    /* Which rows are read and returned */
    {"final", "0", FOR_STATEMENTS},
    {"final", "1", FOR_READERS}, /* hides earlier revisions in the tables */
    {"apply_deleted_mask", "1", RESULTS},
    {"limit", "0", RESULTS | FOR_TABLE_CHECK},
    {"offset", "0", RESULTS | FOR_TABLE_CHECK},
    {"additional_result_filter", "", RESULTS | FOR_TABLE_CHECK},
    {"extremes", "0", QUERIES | FOR_TABLE_CHECK},
    {"use_query_cache", "0", QUERIES | FOR_TABLE_CHECK},
    {"use_query_condition_cache", "0", FOR_READERS},
    {"read_overflow_mode", "throw", QUERIES},
    {"read_overflow_mode_leaf", "throw", RESULTS},
    {"result_overflow_mode", "throw", QUERIES},
    {"timeout_overflow_mode", "throw", QUERIES},
    {"timeout_overflow_mode_leaf", "throw", RESULTS},
    {"group_by_overflow_mode", "throw", RESULTS},
    {"sort_overflow_mode", "throw", RESULTS},
    {"distinct_overflow_mode", "throw", RESULTS},
    {"set_overflow_mode", "throw", RESULTS},
    {"join_overflow_mode", "throw", RESULTS},
    {"transfer_overflow_mode", "throw", RESULTS},
    {"skip_unavailable_shards", "0", QUERIES},
    {"distributed_group_by_no_merge", "0", RESULTS},
    /* Only the replica that receives a statement has been told to catch up. */
    {"allow_experimental_parallel_reading_from_replicas", "0", FOR_STATEMENTS},

    /* These refuse valid statements. */
    {"force_primary_key", "0", QUERIES},
    {"force_index_by_date", "0", QUERIES},
    {"force_optimize_skip_unused_shards", "0", QUERIES},

    /* Output */
    {"date_time_output_format", "simple", QUERIES},
    {"date_time_64_output_format_cut_trailing_zeros_align_to_groups_of_thousands", "0",
     FOR_READERS},
    {"output_format_json_array_of_rows", "0", RESULTS | FOR_TABLE_CHECK},
    {"output_format_json_quote_64bit_integers", "0", QUERIES | FOR_TABLE_CHECK},
    {"output_format_json_quote_64bit_floats", "0", RESULTS},
    {"output_format_json_quote_decimals", "0", QUERIES},
    {"output_format_json_quote_denormals", "0", QUERIES},
    {"output_format_json_named_tuples_as_objects", "1", RESULTS},
    {"output_format_json_validate_utf8", "0", FOR_STATEMENTS},
    {"output_format_json_escape_forward_slashes", "0", FOR_STATEMENTS | FOR_ENGINE},
    {"output_format_parallel_formatting", "0", FOR_STATEMENTS | FOR_ENGINE},
    {"output_format_tsv_crlf_end_of_line", "0", QUERIES | FOR_TABLE_CHECK},
    {"format_csv_delimiter", ",", FOR_READERS},
    {"http_write_exception_in_output_format", "0", FOR_READERS},

    /* Inserts store every row before they return. Parallel parsing would split a batch. */
    {"async_insert", "0", WRITES},
    {"wait_for_async_insert", "1", FOR_ROWS},
    {"insert_deduplication_token", "", WRITES},
    {"input_format_allow_errors_num", "0", FOR_ROWS},
    {"input_format_allow_errors_ratio", "0", FOR_ROWS},
    {"input_format_defaults_for_omitted_fields", "1", FOR_ROWS},
    {"input_format_force_null_for_omitted_fields", "0", FOR_ROWS},
    {"input_format_native_allow_types_conversion", "1", FOR_ROWS},
    {"input_format_parallel_parsing", "0", FOR_ROWS | FOR_ENGINE},
    {"date_time_input_format", "basic", FOR_ROWS | FOR_ENGINE},

    /* Inserts need it. The table check reads it back, to learn whether a proxy drops settings. */
    {"insert_allow_materialized_columns", "1", FOR_TABLE_CHECK},

    /* Tables and views. A view that ran as its definer would bypass the readers' row policies. */
    {"default_normal_view_sql_security", "INVOKER", SCHEMA},
    {"data_type_default_nullable", "0", SCHEMA},
    {"alter_sync", "1", FOR_STATEMENTS},
    {"alter_partition_verbose_result", "0", FOR_STATEMENTS},
    {"optimize_throw_if_noop", "0", FOR_STATEMENTS},
    {"check_referential_table_dependencies", "0", FOR_STATEMENTS},
    {0}};

void fixed_settings_put(struct buf *query, enum setting_use use, bool embedded)
{
    net_put_query(query, "wait_end_of_query", SLICE("1"));
    for (const struct fixed_setting *s = fixed_settings; s->name != NULL; s++) {
        if ((s->uses & use) != 0 && (!embedded || (s->uses & FOR_ENGINE) != 0)) {
            net_put_query(query, s->name, slice_cstr(s->value));
        }
    }
}
