// A bcryptprimitives.dll that lets unmodified Go programs run under Wine 8, which Debian 12 has.
#include <winsock2.h>
#include <windows.h>
#include <ntsecapi.h>
#include <winternl.h>

// The Go runtime loads this function at startup.
__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *data, SIZE_T size) { return RtlGenRandom(data, size); }

// Wine 8 cannot remove a file with POSIX semantics. Go has a fallback, but uses it only for the
// status that old versions of Windows return. Without this translation, os.RemoveAll fails.
static DWORD WINAPI set_information(HANDLE file, void *io, void *info, ULONG size, int class) {
	const DWORD not_implemented = 0xC0000002, invalid_info_class = 0xC0000003;
	DWORD status = NtSetInformationFile(file, io, info, size, class);
	return status == not_implemented ? invalid_info_class : status;
}

// Go sets SIO_UDP_NETRESET on every UDP socket, and Wine 8 rejects it.
static int WINAPI socket_ioctl(SOCKET s, DWORD code, void *in, DWORD in_size, void *out, DWORD out_size,
	DWORD *returned, void *overlapped, void *completion) {
	const DWORD udp_netreset = _WSAIOW(IOC_VENDOR, 15);
	if (code == udp_netreset) return 0;
	return WSAIoctl(s, code, in, in_size, out, out_size, returned, overlapped, completion);
}

static void *WINAPI get_proc_address(HMODULE module, const char *name) {
	if (!IS_INTRESOURCE(name)) {
		if (strcmp(name, "NtSetInformationFile") == 0) return set_information;
		if (strcmp(name, "WSAIoctl") == 0) return socket_ioctl;
	}
	return GetProcAddress(module, name);
}

// Go finds both functions with GetProcAddress, so DllMain replaces that in the program's imports.
BOOL WINAPI DllMain(HINSTANCE self, DWORD reason, void *reserved) {
	if (reason != DLL_PROCESS_ATTACH) return TRUE;
	char *program = (char *)GetModuleHandleA(NULL);
	IMAGE_NT_HEADERS *headers = (void *)(program + ((IMAGE_DOS_HEADER *)program)->e_lfanew);
	IMAGE_DATA_DIRECTORY table = headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IAT];
	void **imports = (void *)(program + table.VirtualAddress);
	for (size_t i = 0; i < table.Size / sizeof *imports; i++) {
		if (imports[i] == (void *)GetProcAddress) imports[i] = get_proc_address; // Go's table is writable.
	}
	return TRUE;
}
